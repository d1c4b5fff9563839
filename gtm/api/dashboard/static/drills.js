// SPDX-License-Identifier: Apache-2.0
// The drills page: the running drill, earlier results, and a form for operators to start a drill.

import { h, prose } from "/dashboard/dom.js";
import { lines } from "/dashboard/lines.js";
import { impact, outcome, verdict } from "/dashboard/whatif.js";
import { clock, duration, mix, number, sourceName, table, tag } from "/dashboard/words.js";

const OUTCOMES = { passed: "good", running: "held", refused: "idle", interrupted: "held", aborted: "held" };
const ROUTING = { back: "alarm idle", "not-back": "alarm", unknown: "alarm held" };
const MAX_PROBES = 50;

export async function load(api, [id], choice) {
  const [all, plans, services] = await Promise.all([api.get("drills"), api.get("documents?kind=DrillPlan"), api.serviceNames()]);
  const chosen = id || all.running || all.drills[0]?.id;
  const scenario = choice.scenario && wanted(choice.scenario, services);
  const [one, judged] = await Promise.all([
    chosen ? api.get(`drills/${encodeURIComponent(chosen)}`) : null,
    scenario && !all.running ? api.seldom("drills/forecast", scenario) : null,
  ]);
  return { all, one, plans, scenario, judged, of: choice.scenario };
}

// Build the request: a DrillPlan, or a stepwise drain that aborts as soon as a service is not served.
function wanted(choice, services) {
  const [kind, name] = choice.split(":");
  if (kind === "plan") return { plan: name };
  const probes = services.slice(0, MAX_PROBES).map((service) => ({ name: `${service} is served`, tolerance: true, provider: { type: "gtm", service } }));
  return { text: JSON.stringify({
    title: `Drain ${name}`, "steady-state-hypothesis": { probes },
    method: [{ name: `drain ${name}`, provider: { type: "gtm", fault: "drain", cluster: name } }],
    phases: [{ share: "25%", hold: "20s" }, { share: "50%", hold: "20s" }, { share: "100%", hold: "60s" }],
  }) };
}

export function view(page) {
  const { status, data, act, mayAct, choice } = page;
  const all = data?.all;
  const running = all?.drills.find((drill) => drill.id === all.running);
  const shown = all?.drills.find((drill) => drill.id === data.one?.state.id);
  // A link to an earlier drill stays on that drill, even while another one runs.
  const isEarlier = running && shown !== running;
  const end = () => act(`drills/${encodeURIComponent(all.running)}/abort`, { reason: "requested on the dashboard" });
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, running && !isEarlier ? `“${running.title}” is running` : "Drills"),
      h("p", { class: "quiet" }, "A drill injects a failure and measures the response. ", h("code", {}, "gtm drill run FILE"), " supports more fault types. ", h("code", {}, "gtm drill panic-stop"), " stops all drills.")),
    isEarlier && h("p", { class: "alarm held" }, h("a", { href: `#/drills/${encodeURIComponent(running.id)}` }, `“${running.title}” is running.`), " This page shows an earlier drill."),
    running && !isEarlier && mayAct && h("p", {}, h("button", { type: "button", class: "main", disabled: page.busy || Boolean(data.one?.state.abort), onclick: end }, "Abort and restore")),
    choice.refused && h("p", { class: "alarm", role: "alert" }, prose(choice.refused)),
    all?.stopped && h("p", { class: "alarm held" }, `Drills are disabled: ${all.stopped}`),
    all?.faults.map((fault) => h("p", { class: "alarm" }, fault)),
    data?.one && timeline(data.one, shown?.outcome, status.clusters.map((cluster) => cluster.name)),
    all && !running && mayAct && next(page),
    all && trend(all.drills, page.width),
    h("section", { class: "card", "aria-label": "All drills" }, !all ? h("p", { class: "quiet" }, "Loading…") : all.drills.length
      ? table("All drills, newest first", ["Drill", "Outcome", "Clusters", "Failover time", "Recovery time", "Started by", "Date"], all.drills.slice(0, 200).map((drill) => [
        h("a", { href: `#/drills/${encodeURIComponent(drill.id)}` }, drill.title), result(drill.outcome), drill.clusters.join(", "),
        seconds(drill.moved_s), seconds(drill.restored_s), drill.owner, new Date(drill.wall_time_s * 1000).toLocaleString([], { hour12: false })]))
      : h("p", { class: "quiet" }, "No drills have run yet.")),
  ];
}

const result = (outcome) => tag(OUTCOMES[outcome] ?? "bad", outcome);
const seconds = (value) => (value === null || value === undefined ? "–" : `${Math.round(value * 10) / 10} s`);

function next({ status, stale, grey, data, choice, choose, act }) {
  const { judged, scenario, plans } = data;
  const current = judged && data.of === choice.scenario;
  const begin = async (event) => {
    event.preventDefault();
    const started = await act("drills/start", { ...scenario, reason: new FormData(event.target).get("reason") });
    if (started) location.hash = `#/drills/${encodeURIComponent(started.id)}`;
  };
  const option = (value, text) => h("option", { value, selected: value === (choice.scenario ?? "") }, text);
  return h("section", { class: "card", "aria-labelledby": "next" }, h("h2", { id: "next" }, "Start a drill"),
    h("label", {}, "Scenario", h("select", { onchange: (event) => choose({ scenario: event.target.value, refused: "" }) }, option("", "Choose…"),
      plans.map(({ metadata, spec }) => option(`plan:${metadata.name}`, spec.title)),
      status.clusters.filter((cluster) => cluster.state === "active").map(({ name }) => option(`drain:${name}`, `Drain ${name} in three steps, about two minutes`)))),
    choice.scenario && !current && h("p", { class: "quiet" }, "Computing…"),
    current && [
      verdict(judged.verdict, { status, stale }),
      impact(judged.forecast),
      outcome(judged.forecast.changes, judged.verdict),
      h("form", { class: "choices", onsubmit: begin },
        h("label", {}, "Reason (saved in the report)", h("input", { name: "reason", required: true, maxlength: 200 })),
        h("button", { class: "main", disabled: grey || judged.refusals.length > 0 }, `Start “${judged.scenario.title}”`)),
    ]);
}

function timeline({ state, report, routing }, listedOutcome, clusters) {
  const measured = report?.shares ?? state.progress.shares ?? {};
  const counted = report?.requests;
  const { requests, failed } = counted?.total ? { requests: counted.total, failed: counted.lost + counted.failed } : state.progress;
  return h("section", { class: "card", "aria-labelledby": "drill" },
    h("div", { class: "head" }, h("h2", { id: "drill" }, state.title, " ", result(report?.outcome ?? listedOutcome ?? "running")), h("span", { class: "quiet small" }, `${state.owner}, ${clock(state.wall_time_s)}: ${state.reason}`)),
    report && summary(report),
    listedOutcome === "running" && state.abort && h("p", { class: "alarm" }, `Aborting: ${state.abort}`),
    routing && h("p", { class: ROUTING[routing.state], "data-key": "routing" }, prose(routing.text)),
    requests > 0 && !report?.summary?.length && h("p", {}, `${requests} requests, `, h("strong", { class: failed ? "down" : "up" }, `${failed} failed`)),
    requests === 0 && unsent(state),
    report?.expectations.length > 0 && table("Expectations", ["Check", "Expected", "Measured", "Passed"],
      report.expectations.map(({ what, wanted: limit, measured: came, holds }) => [what, limit, came, tag(holds ? "good" : "bad", holds ? "yes" : "no")])),
    h("ol", { class: "steps" }, (report?.events ?? state.events).map((event) => h("li", {}, h("b", {}, `after ${duration(event.at_s)}`), event.what))),
    compared(state.forecast.shares ?? {}, measured, clusters, report));
}

// A stored report may have only `why`.
function summary({ outcome, why, summary: [verdict = why, ...sentences] = [] }) {
  return [
    verdict && verdict !== outcome && h("p", { class: "alarm held" }, prose(verdict)),
    sentences.length > 0 && h("ul", { "data-key": "summary" }, sentences.map((sentence) => h("li", {}, sentence))),
  ];
}

// A drill run by a manager sends no test traffic: the counts come from gateways, and the verdict covers only the plan.
function unsent({ progress, outcome }) {
  const coming = Object.entries(progress.still_coming ?? {}).map(([name, rate]) => `${name} ${number(rate)}`);
  return [
    h("p", { class: "alarm held" }, outcome === "passed" ? "Every probe passed, but failed requests were not measured: " : "Failed requests are not measured: ", "drills started here send no requests. ", h("code", {}, "gtm drill run"), " sends requests in a lab, and scenarios can include ", h("code", {}, "http"), " probes."),
    coming.length > 0 && h("p", {}, outcome ? "Last measured traffic at the gateways (requests/s): " : "Remaining traffic at the gateways (requests/s): ", h("strong", { class: "number" }, coming.join(", "))),
  ];
}

const displayLabel = (label) => label.replace(/ from (.*)$/, (_, source) => ` from ${sourceName(source)}`);

// The forecast describes the state after the whole drill has taken effect.
function compared(forecast, measured, clusters, report) {
  const labels = Object.keys(measured).filter((label) => forecast[label]).slice(0, 40);
  if (!labels.length) return h("p", { class: "quiet small" }, "The traffic split was not measured, because no requests were sent from a known source.");
  const error = report?.forecast_error;
  return h("details", { open: true }, h("summary", {}, "Forecast and measured split"),
    h("p", { class: "quiet small" }, "Thick bar: forecast. Thin bar: measured ", report ? "during the fault" : "recently", typeof error === "number" ? `. Forecast error beyond random variation: ${error} percentage points.` : "."),
    h("div", { class: "rows" }, labels.map((label) => h("div", { class: "row", "data-key": label }, h("span", { class: "small" }, displayLabel(label)),
      mix(clusters, forecast[label], { label: "forecast: " }), h("div", { class: "under" }, mix(clusters, measured[label], { thin: true, label: "measured: " }))))));
}

function trend(drills, width) {
  const over = drills.filter((drill) => drill.restored_s !== null || drill.moved_s !== null).slice(0, 60).reverse();
  if (over.length < 2) return null;
  const points = (key) => over.flatMap((drill, index) => (drill[key] === null ? [] : [[index, drill[key]]]));
  return h("section", { class: "card", "aria-labelledby": "trend" }, h("h2", { id: "trend" }, "Failover and recovery times"),
    lines({ width, label: "Seconds per drill, oldest first; the table below has the same figures", unit: "s",
      series: [{ name: "failover time", colour: "c0", points: points("moved_s") }, { name: "recovery time", colour: "c2", points: points("restored_s") }] }));
}
