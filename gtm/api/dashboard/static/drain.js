// SPDX-License-Identifier: Apache-2.0
// The drain page: an operator sees the forecast and the safety checks, then drains or undrains a cluster.

import { h, prose } from "/dashboard/dom.js";
import { impact, outcome, verdict } from "/dashboard/whatif.js";
import { duration, few, peerErrors, standing, tag } from "/dashboard/words.js";

const EXPIRIES = { 900: "15 minutes", 3600: "1 hour", 14400: "4 hours", 86400: "24 hours", "": "Never" };
const expiryOf = (choice) => choice.expiry ?? "3600";
const drainsOf = (overrides, cluster) => overrides.filter((override) => override.cluster === cluster && override.action === "drain" && override.remaining_s !== 0);
const isClusterWide = (drain) => !drain.service;
const formKey = (cluster, drains) => JSON.stringify([cluster, drains.map((drain) => drain.id)]);

function drainNote(cluster, overrides) {
  const drains = drainsOf(overrides, cluster.name);
  if (drains.some(isClusterWide)) return ` (${standing(cluster).word})`;
  const count = new Set(drains.map((drain) => drain.service)).size;
  return count ? ` (drain of ${count} ${count === 1 ? "service" : "services"})` : "";
}

const drainText = ({ cluster, service, owner, reason, remaining_s: left }) =>
  h("p", { class: "alarm idle" }, `Drain ${service ? `of ${service} ` : ""}set by ${owner}, “${reason}”, ${left === null ? "until removed" : `${duration(left)} left`}`,
    service ? [". This page does not end it. To do that, run ", h("code", {}, `gtm undrain ${cluster} --service ${service}`)] : "");

// The demand forecast is only advice and can take seconds, so the form does not wait for it.
function askAdvice(api, cluster, expiry, draw) {
  const path = `forecast/drain?cluster=${encodeURIComponent(cluster)}&for_s=${expiry || 86400}`;
  const { advice = {} } = api.kept;
  if (advice.path === path && Date.now() < advice.until) return;
  const entry = (api.kept.advice = { path, until: Date.now() + 60000, forecast: advice.path === path ? advice.forecast : null });
  api.get(path).catch((error) => ({ error: error.message })).then((forecast) => { entry.forecast = forecast; draw(); });
}

function adviceText({ forecast } = {}) {
  if (!forecast || forecast.error) return h("p", { class: "quiet" }, forecast ? prose(`No demand forecast: ${forecast.error}`) : "Forecasting demand…");
  const { until, services, skipped, warnings } = forecast;
  return [few(warnings.map((text) => h("p", { class: "alarm held" }, prose(text))), "warnings"),
    h("p", { class: "quiet" }, `Demand until ${new Date(until * 1000).toLocaleString([], { hour12: false })} was forecast for ${services} of ${services + skipped} services.`,
      skipped > 0 && " A forecast needs history and a declared capacity.")];
}

// The forecast and the change use the same request. Undraining names the ids, so it cannot remove a drain that was not shown.
// A peer may have other ids, so it goes by the cluster.
export async function load(api, [cluster], choice, draw) {
  if (!cluster) return null;
  const existing = drainsOf(await api.get("overrides"), cluster);
  const drains = existing.filter(isClusterWide);
  const request = drains.length ? { ids: drains.map((drain) => drain.id), cluster, action: "drain" } : { cluster, action: "drain", for_s: Number(expiryOf(choice)) || null };
  if (!drains.length) askAdvice(api, cluster, expiryOf(choice), draw);
  const send = drains.length ? "remove" : "post";
  try {
    return { existing, drains, request, send, expiry: expiryOf(choice), preview: await api.seldom("overrides", { ...request, dry_run: true }, send) };
  } catch (error) {
    if (error.status !== 503) throw error;
    return { unavailable: error.message };
  }
}

export function view(page) {
  const { status, path: [name], data, choice, choose, mayAct, busy } = page;
  const cluster = status.clusters.find((candidate) => candidate.name === name);
  const head = h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Drain or undrain a cluster"),
    h("p", { class: "quiet" }, "A drain moves a cluster's traffic to the other clusters in steps. The audit log records your name and reason."));
  if (!mayAct) return [head, h("p", {}, "Draining needs the operator role. ", h("a", { href: "#/whatif" }, "What if"), " shows the forecast without changing traffic.")];
  const select = (event) => { location.hash = `#/drain/${encodeURIComponent(event.target.value)}`; };
  const state = cluster && standing(cluster);
  // An action whose response was lost has taken effect once the drains differ from those that it was sent for.
  const isSettled = choice.isUnknown && data?.drains && choice.attempted !== formKey(name, data.drains);
  return [head, h("section", { class: "card", "aria-label": "Drain" },
    h("div", { class: "head" }, h("label", {}, "Cluster", h("select", { name: "cluster", onchange: select }, h("option", { value: "" }, "Choose…"),
      status.clusters.map((option) => h("option", { value: option.name, selected: option === cluster }, option.name, drainNote(option, status.overrides))))),
    cluster && tag(state.tone, state.word)),
    cluster && (data?.unavailable ? h("p", { class: "alarm", role: "alert" }, prose(data.unavailable)) : data ? change(name, page) : h("p", { class: "quiet" }, "Computing…")),
    busy && h("p", { class: "quiet", role: "status" }, "Waiting for the result. In a large fleet, the safety checks can take minutes."),
    choice.refused && !isSettled && h("p", { class: "alarm", role: "alert" }, prose(choice.refused)))];
}

function change(name, page) {
  const { data: { existing, drains, request, send, expiry, preview }, choice, choose, act, kept, grey } = page;
  const verb = drains.length ? "Undrain" : "Drain";
  // The form stays disabled from its submission until the page shows the opposite action.
  const key = formKey(name, drains);
  if (choice.sent !== key) delete choice.sent;
  const blocked = grey || preview.refused.length > 0 || choice.sent === key || expiry !== expiryOf(choice);
  const submit = async (event) => {
    event.preventDefault();
    if (blocked) return;
    const reason = new FormData(event.target).get("reason");
    choose({ sent: key, attempted: key, refused: "" });
    if (!(await act("overrides", { ...request, reason }, send))) choose({ sent: "" });
  };
  return [
    h("div", { class: "rows" },
      existing.length > 0 && few([...drains, ...existing.filter((drain) => !isClusterWide(drain))].map(drainText), "drains"),
      h("h2", {}, `Forecast: if ${name} is ${verb.toLowerCase()}ed`), verdict(preview.forecast.verdict, page),
      peerErrors(preview).map((text) => h("p", { class: "alarm", role: "alert" }, prose(`In the dry run, ${text}. That peer may keep its current DNS answers.`))),
      impact(preview.forecast.impact), outcome(preview.forecast, preview.forecast.verdict),
      !drains.length && adviceText(kept.advice)),
    h("form", { class: "choices", "data-key": key, onsubmit: submit },
      h("label", {}, "Reason", h("input", { name: "reason", required: true, pattern: ".*\\S.*", maxlength: 200 })),
      !drains.length && h("label", {}, "Expires after", h("select", { name: "expiry", onchange: (event) => choose({ expiry: event.target.value }) },
        Object.entries(EXPIRIES).map(([value, text]) => h("option", { value, selected: value === expiryOf(choice) }, text)))),
      h("button", { class: "main", disabled: blocked }, `${verb} ${name}`)),
  ];
}
