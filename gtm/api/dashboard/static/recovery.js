// SPDX-License-Identifier: Apache-2.0
// The recovery page: whether each site can be lost, and each recovery plan's evidence. It is read-only.

import { h, prose } from "/dashboard/dom.js";
import { duration, number, sitesOf, table, tag } from "/dashboard/words.js";

const TONES = { ready: "good", unknown: "held", running: "held" };
const ANSWERS = { ready: "yes", "not-ready": "no" };

export const load = (api) => api.get("recovery");

export function view({ status, data, stale }) {
  const clustersBySite = new Map(sitesOf(status.clusters));
  const title = (site) => {
    const names = (clustersBySite.get(site) ?? []).map(({ name }) => name).join(", ");
    return [site, names !== site && [" ", h("div", { class: "quiet small" }, names)]];
  };
  // A page that has lost its manager must not keep saying "ready".
  const verdict = (state, text) => (stale ? tag("held", "unknown") : tag(TONES[state] ?? "bad", text));
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Can we lose a site now?"),
      h("p", { class: "quiet" }, "gtm checks each standby regularly. Missing or old evidence counts as unknown.")),
    !data ? h("p", { class: "quiet" }, "Loading…") : [
      h("section", { class: "card", "aria-label": "Sites" }, table("Losing one site at a time", ["Site", "Can be lost", "Details"],
        data.sites.map((site) => [title(site.site), site.state === "ready" && site.reasons.length ? verdict("unknown", "yes, with caveats") : verdict(site.state, ANSWERS[site.state] ?? "unknown"), [
          site.assumption && h("p", {}, `DNS fails over only ${site.assumption}.`),
          site.reasons.map((reason) => h("p", {}, prose(reason))),
          site.commands.map((command) => h("p", {}, "After fencing it: ", h("code", {}, command)))]]))),
      data.plans.map((plan) => planCard(plan, plan.state === "ready" && plan.planned_move_problems.length
        ? verdict("unknown", "only after a site loss") : verdict(plan.state, plan.state.replace("-", " ")))),
      !data.plans.length && h("p", { class: "quiet" }, "There is no RecoveryPlan."),
      data.bound_services?.length > 0 && h("section", { class: "card", "aria-label": "Bound services" },
        table("Services that are bound to one cluster", ["Service", "Cluster", "Effect"],
          data.bound_services.map((row) => [row.service, row.cluster, row.problem ? `ignored, because ${row.problem}` : `lost with ${row.site}`]))),
      data.without_plan.length > 0 && h("section", { class: "card", "aria-label": "Without a plan" },
        table("Single-active services without a plan", ["Service", "Mode", "Active cluster"],
          data.without_plan.map((row) => [row.service, row.mode, row.active || "none"]))),
    ],
  ];
}

const against = (seconds, objective) =>
  `${seconds === null ? "unknown" : duration(seconds)} (${objective === null ? "no objective" : `objective ${duration(objective)}`})`;

function spare({ scaled_to_zero: idle, spare_rps: rate }) {
  if (idle) return "scaled to zero until a run";
  return rate === null ? "unknown" : `${number(Math.abs(rate))} requests/s${rate < 0 ? " short" : ""}`;
}

// A hook's reasons are plain text, so backticks in them do not mark code.
const checkRow = (check) => [check.service, check.cluster, check.role ?? "not reported", [
  h("p", {}, `${check.hook} ${check.passed === null ? "gave no result" : check.passed ? "passed" : "failed"} ${duration(check.checked_ago_s)} ago`),
  check.reasons.map((reason) => h("p", {}, reason)),
  check.has_reasons && !check.reasons.length && h("p", { class: "quiet" }, "It printed reasons. Only the namespace's operators can read them.")]];

function planCard(plan, verdict) {
  const date = new Date(1000 * plan.rehearsed_s).toLocaleDateString([], { dateStyle: "medium" });
  const facts = [
    ["Active → standby", plan.active ? `${plan.active} → ${plan.standby}` : "unknown"],
    ["Data age", against(plan.data_age_s, plan.data_loss_objective_s)],
    ["Last check", plan.checked_ago_s === null ? "none" : `${duration(plan.checked_ago_s)} ago`],
    ["Missing hooks", Object.entries(plan.missing_hooks).map(([cluster, hooks]) => `${cluster}: ${hooks.join(", ")}`).join("; ") || "none"],
    ["Last rehearsal", plan.rehearsed_s === null ? "never" : `${date}, outage ${against(plan.rehearsal_outage_s, plan.outage_objective_s)}`],
  ];
  return h("section", { class: "card", "data-key": plan.plan, "aria-label": plan.plan },
    h("div", { class: "head" }, h("h2", {}, plan.plan), verdict),
    plan.reasons.map((reason) => h("p", { class: `alarm ${TONES[plan.state] ?? ""}` }, prose(reason))),
    plan.planned_move_problems.map((problem) => h("p", { class: "alarm held" }, "A planned move is not possible: ", prose(problem))),
    plan.warnings.filter((warning) => !plan.reasons.some((reason) => warning.startsWith(reason)))
      .map((warning) => h("p", { class: "alarm held" }, prose(warning))),
    plan.unverified_primaries.map((cause) => h("p", { class: "quiet" }, "Primary not verified: ", prose(cause))),
    h("dl", { class: "facts" }, facts.map(([name, text]) => h("div", {}, h("dt", {}, name), h("dd", {}, text)))),
    plan.checks.length > 0 && table(`Checks of ${plan.plan}`, ["Database", "Cluster", "Role", "Last check"], plan.checks.map(checkRow)),
    plan.capacity.length > 0 && table(`Capacity for ${plan.plan}`, ["Service", `Healthy in ${plan.active}`, `Healthy in ${plan.standby}`, "Spare capacity"],
      plan.capacity.map((row) => [row.service, String(row.healthy_at_active), String(row.healthy), spare(row)])));
}
