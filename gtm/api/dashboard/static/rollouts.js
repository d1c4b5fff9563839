// SPDX-License-Identifier: Apache-2.0
// The rollouts page: one rollout's waves, checks and events, its controls, and the list of all rollouts.

import { h, prose } from "/dashboard/dom.js";
import { duration, mix, number, table, tag } from "/dashboard/words.js";

const PHASES = {
  "not-started": ["idle", "not started"], progressing: ["good", "progressing"], paused: ["held", "paused"],
  "awaiting-approval": ["held", "waiting for approval"], succeeded: ["good", "succeeded"],
  "rolled-back": ["bad", "rolled back"], aborted: ["bad", "aborted"],
};
const MAX_ROWS = 200;
const encoded = (name) => name.split("/").map(encodeURIComponent).join("/");
const phaseTag = ({ phase }) => tag(...(PHASES[phase] ?? ["idle", phase]));

// The page stays on a rollout that it has shown, so that a button never acts on another one.
export async function load(api, path) {
  const all = (await api.get("rollouts")).sort((a, b) => b.active - a.active || Boolean(b.run_id) - Boolean(a.run_id));
  const wanted = path.join("/");
  const chosen = all.find((row) => row.name === (wanted || api.kept.shown)) ?? (wanted ? null : all[0]);
  api.kept.shown = chosen?.name ?? "";
  return { all, missing: chosen ? "" : wanted, one: chosen && await api.get(`rollouts/${encoded(chosen.name)}`) };
}

export function view(page) {
  const { data, choice } = page;
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Rollouts"),
      h("p", { class: "quiet" }, "A rollout moves a service's traffic to a new version in steps, and rolls back if the new version does worse than the old one.")),
    choice.refused && h("p", { class: "alarm", role: "alert" }, prose(choice.refused)),
    data?.missing && h("p", { class: "alarm held" }, `There is no rollout ${data.missing}.`),
    data?.one && details(data.one, page),
    h("section", { class: "card", "aria-label": "All rollouts" }, !data ? h("p", { class: "quiet" }, "Loading…") : list(data.all)),
  ];
}

// A service's page shows its rollout while it runs, and after it failed until the next one starts.
export const currentRollout = (all, service) =>
  all.find((row) => row.service === service && (row.active || PHASES[row.phase]?.[0] === "bad"));

export const rolloutCard = (row) =>
  h("section", { class: "card", "aria-labelledby": "rollout", "data-rollout": row.name },
    h("div", { class: "head" }, h("h2", { id: "rollout" }, "Rollout ", h("a", { href: `#/rollouts/${encoded(row.name)}` }, row.name), " ", phaseTag(row)),
      h("span", { class: "quiet small" }, `from ${row.old.name} to ${row.new.name}, ${row.active ? "at" : "ended at"} ${position(row)}`)),
    h("p", {}, prose(row.message)),
    waves(row));

function list(all) {
  if (!all.length) return h("p", { class: "quiet" }, "There are no rollouts. Apply a Rollout resource, and start it here or with ", h("code", {}, "gtm rollout start"), ".");
  return table(all.length > MAX_ROWS ? `The first ${MAX_ROWS} of ${all.length} rollouts` : "All rollouts, active ones first",
    ["Rollout", "Phase", "Service", "From", "To", "Position"],
    all.slice(0, MAX_ROWS).map((row) => [h("a", { href: `#/rollouts/${encoded(row.name)}` }, row.name), phaseTag(row), row.service, row.old.name, row.new.name, position(row)]));
}

function position({ run_id: run, wave, waves, step, steps }) {
  if (!run) return "–";
  return `${waves.length > 1 ? `wave ${wave} of ${waves.length}, ` : ""}step ${step} of ${steps.length}`;
}

function details(row, page) {
  const tone = PHASES[row.phase]?.[0];
  return h("section", { class: "card", "aria-labelledby": "rollout", "data-key": row.name },
    h("div", { class: "head" }, h("h2", { id: "rollout" }, row.name, " ", phaseTag(row)),
      h("span", { class: "quiet small" }, `${row.service} from ${row.old.name} to ${row.new.name}`, row.run_id ? `, started by ${row.owner}${row.reason && `: ${row.reason}`}` : "")),
    page.mayAct && controls(row, page),
    row.stale && h("p", { class: "alarm held" }, "etcd is unreachable, so this is the last known state."),
    (tone === "held" || tone === "bad") && h("p", { class: tone === "bad" ? "alarm" : "alarm held" }, prose(row.message)),
    row.run_id ? [progress(row), waves(row), checks(row), events(row)] : null);
}

function controls(row, { act, busy }) {
  const send = (verb, more) => (event) => {
    const reason = event.target.form.elements.reason.value.trim() || "requested on the dashboard";
    event.target.form.reset();
    act(`rollouts/${encoded(row.name)}/${verb}`, { reason, ...more });
  };
  const button = (text, verb, more, main) => h("button", { type: "button", class: main && "main", "data-key": verb, disabled: busy, onclick: send(verb, more) }, text);
  const run = { run_id: row.run_id };
  // Abort comes first, so that it keeps its place while the other buttons change. A run that has ended has no
  // button, because a click that was meant for Abort could restart it.
  return (row.active || !row.run_id) && h("form", { class: "choices", onsubmit: (event) => event.preventDefault() },
    h("label", {}, "Reason (audited)", h("input", { name: "reason", maxlength: 200 })),
    row.active ? [
      button("Abort and roll back", "abort", run),
      row.pause_cause === "operator" ? button("Resume", "resume", run, true) : button("Pause", "pause", run),
      row.phase === "awaiting-approval" && button("Approve", "promote", { ...run, wave: row.wave, step: row.step }, true),
    ] : button("Start", "start", {}, true));
}

function progress(row) {
  const fact = (name, value) => h("div", {}, h("dt", {}, name), h("dd", {}, value));
  return h("dl", { class: "facts" },
    fact(row.active ? "Position" : "Ended at", position(row)),
    row.active && fact("Bake time of this step", `${duration(row.baked_s)} of ${duration(row.steps[row.step - 1].bake_s)}`),
    row.active && fact("Requests in this step", `${number(row.step_requests)} of at least ${number(row.checks.min_requests)}`),
    fact("Duration", `${duration(row.elapsed_s)} (${duration(row.planned_s)} planned)`),
    fact("Steps", row.steps.map((step) => `${step.weight} %${step.approval ? " (approval)" : ""}`).join(", ")));
}

function waves(row) {
  const versions = [row.old.name, row.new.name];
  const actual = Object.entries(row.actual_weights).map(([cluster, weight]) => `${weight} % in ${cluster}`).join(", ");
  return h("div", { class: "rows" }, h("h3", {}, "Assigned traffic"),
    actual ? h("p", { class: "alarm held" }, `A subset lacks healthy endpoints, so ${row.new.name} actually gets ${actual}.`) : null, row.waves.map((wave, index) =>
    h("div", { class: "row" }, h("span", { class: "small" }, row.waves.length > 1 ? `Wave ${index + 1}: ` : "", wave.clusters.join(", "), wave.approval && " (then approval)"),
      mix(versions, { [row.old.name]: 100 - wave.weight, [row.new.name]: wave.weight }))));
}

function checks({ old, new: next, checks: limits, active }) {
  const rate = (value) => (value === null ? "no data" : `${(100 * value).toFixed(2)} %`);
  const otherFailures = Object.entries({ client_error_ratio: "4xx responses", unanswered_ratio: "Unanswered", abandoned_ratio: "Abandoned" })
    .filter(([key]) => old[key] || next[key]).map(([key, title]) => [title, rate(old[key]), rate(next[key]), "not far above the old rate"]);
  const latency = ({ latency_ms: value }) => (value === null ? "no data" : `${number(value)} ms`);
  return table(active ? "Checks of the latest window" : "Last measurements", ["Check", `Old: ${old.name}`, `New: ${next.name}`, "Limit for the new version"], [
    ["Requests", number(old.requests), number(next.requests), "–"],
    ["Success rate", rate(old.success_rate), rate(next.success_rate), `at least the old rate minus ${Number((100 * limits.max_success_rate_drop).toPrecision(3))} %`],
    [`p${limits.latency_percentile} latency`, latency(old), latency(next), `at most ${limits.max_latency_ratio} times as high, or ${number(1000 * limits.latency_tolerance_s)} ms higher`],
    ...otherFailures,
  ]);
}

const events = (row) => [h("h3", {}, "Events, newest first"),
  h("ol", { class: "steps" }, [...row.events].reverse().map((event) => h("li", {}, h("b", {}, `after ${duration(event.after_s)}`), prose(event.message))))];
