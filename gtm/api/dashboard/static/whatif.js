// SPDX-License-Identifier: Apache-2.0
// The what-if page: the effect of losing or draining clusters. It is read-only.

import { h, prose } from "/dashboard/dom.js";
import { STALE_MS } from "/dashboard/freshness.js";
import { grouping, sourceCell } from "/dashboard/sources.js";
import { duration, few, groupBy, isDnsOnly, number, sitesOf, table, tag } from "/dashboard/words.js";

const WAYS = { without: "is lost", drain: "is drained" };
const TONES = { ok: "good", "capacity-unknown": "idle", caveat: "held", unknown: "held", failing: "bad", rejected: "bad" };

const incidentIds = ({ incidents }) => incidents.map(({ id }) => id).sort().join();

// Simulating the loss of each cluster takes minutes in a large fleet, so rows are streamed while the page is shown.
// Each row has its forecast, when that was requested, and the incidents of that time.
// `waitingSince` is when the wait for the next row began, and null once all rows have arrived.
async function everyLoss(api, status, draw) {
  const losses = (api.kept.losses ??= { until: 0, busy: false, rows: {}, count: 0, began: 0, waitingSince: null });
  if (losses.busy || Date.now() < losses.until) return;
  const began = Date.now();
  Object.assign(losses, { busy: true, began, waitingSince: losses.waitingSince ?? began });
  try {
    await api.members("whatif", { each: true }, (results, count) => {
      for (const [name, forecast] of Object.entries(results)) losses.rows[name] = { forecast, at: began, incidents: incidentIds(status) };
      Object.assign(losses, { count, waitingSince: Object.keys(results).length === count ? null : Date.now() });
      draw();
      return true;
    });
  } finally {
    Object.assign(losses, { busy: false, until: losses.waitingSince === null ? Date.now() + api.REST * (Date.now() - began) : 0 });
  }
}

// The rows age while the page is live. A row no longer holds if the incidents have changed, or if its replacement is overdue.
const isOutdated = (row, { began, waitingSince }, status) =>
  row.incidents !== incidentIds(status) || (row.at < began && waitingSince !== null && Date.now() - waitingSince > STALE_MS);

const activeNames = (status) => status.clusters.filter((cluster) => cluster.state === "active").map((cluster) => cluster.name);
// The loss of a cluster that serves nothing changes nothing, but its row must not be green. The keys are labels of its health.
const DEAD = { LOST: "already lost", "all down": "already down" };
const deadText = (status, name) => DEAD[status.clusters.find((cluster) => cluster.name === name).health.label];
// A selected cluster may have been removed or renamed since.
const selection = (choice, status) => (choice.gone ?? []).filter((name) => activeNames(status).includes(name));

export async function load(api, _path, choice, draw) {
  const status = await api.status();
  everyLoss(api, status, draw).catch(() => {}); // the next load asks again, and the rows become outdated meanwhile
  const [gone, way] = [selection(choice, status), choice.way ?? "without"];
  return { one: gone.length ? await api.seldom("whatif", { [way]: gone }) : null, gone, way };
}

export function view(page) {
  const { status, data, choice, choose, kept } = page;
  const [names, gone, way] = [activeNames(status), selection(choice, status), choice.way ?? "without"];
  const { rows = {}, count = 0 } = kept.losses ?? {};
  const computed = names.filter((name) => rows[name]);
  const oldestAt = Math.min(...computed.map((name) => rows[name].at));
  const toggle = (label, members) => {
    const isPressed = members.every((name) => gone.includes(name));
    const others = gone.filter((name) => !members.includes(name));
    return h("button", { type: "button", "aria-pressed": String(isPressed), onclick: () => choose({ gone: isPressed ? others : [...others, ...members] }) }, label);
  };
  const sharedSites = sitesOf(status.clusters.filter(({ name }) => names.includes(name))).filter(([, clusters]) => clusters.length > 1);
  const losesAll = way === "without" && names.every((name) => gone.includes(name) || deadText(status, name));
  const isLoaded = data?.one && data.gone.join() === gone.join() && data.way === way;
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Forecast a cluster loss or drain"), h("p", { class: "quiet" }, "Forecasts use the same logic as live routing. They do not change traffic.")),
    h("section", { class: "card", "aria-label": "Each cluster" }, lossTable(computed, kept.losses, page),
      computed.length > 0 && h("p", { class: "quiet small" }, `Computed from the state of ${duration((Date.now() - oldestAt) / 1000 + status.state_age_s)} ago.`),
      computed.length < names.length && h("p", { class: "quiet" }, `Computing… ${count > 20 ? `${computed.length} of ${count} done` : ""}`)),
    h("section", { class: "card", "aria-labelledby": "chosen" },
      h("h2", { id: "chosen" }, gone.length ? `If ${gone.join(" and ")} ${gone.length > 1 ? WAYS[way].replace("is", "are") : WAYS[way]}` : "Choose clusters"),
      h("fieldset", { class: "choices" }, h("legend", { class: "spoken" }, "Clusters"), names.map((name) => toggle(name, [name])),
        sharedSites.map(([site, clusters]) => toggle(`site ${site}`, clusters.map(({ name }) => name))),
        h("select", { "aria-label": "Scenario", onchange: (event) => choose({ way: event.target.value }) }, Object.entries(WAYS).map(([key, text]) => h("option", { value: key, selected: key === way }, text)))),
      gone.length > 0 && (isLoaded
        ? [verdict(data.one.verdict, page), way === "drain" && slider(choice, choose),
          losesAll ? h("p", { class: "alarm" }, "All traffic is lost, because no cluster remains.") : impact(data.one.impact), outcome(data.one, data.one.verdict, way === "drain" ? far(choice) : 1)]
        : h("p", { class: "quiet" }, "Computing…"))),
  ];
}

// The server decides the verdict. It no longer holds once the page's data is out of date.
const verdictTag = ({ result, summary }, { stale, status }) =>
  (result !== "unknown" && (stale || !status.etcd_connected) ? tag("held", "unknown: this forecast is out of date") : tag(TONES[result], summary));

export const verdict = (decided, page) =>
  h("div", { class: "rows verdict" }, h("p", {}, verdictTag(decided, page)),
    decided.rejections.length > 0 && [few(decided.rejections.map((text) => h("p", { class: "alarm lines" }, prose(text))), "failed safety checks"),
      h("p", { class: "quiet" }, "The figures below show the effect of overriding the safety checks.")]);

function lossTable(names, losses, page) {
  const dnsOnly = isDnsOnly(page.status);
  return table("Losing one cluster at a time", ["Lost cluster", "Result", ...(dnsOnly ? [] : ["Highest remaining utilization"]), h("span", { class: "spoken" }, "Details")], names.map((name) => {
    const row = losses.rows[name];
    const stale = page.stale || isOutdated(row, losses, page.status);
    const fullest = row.forecast.totals.filter(({ limit }) => limit).sort((a, b) => b.after / b.limit - a.after / a.limit)[0];
    return [name, deadText(page.status, name) ? tag("bad", deadText(page.status, name)) : verdictTag(row.forecast.verdict, { ...page, stale }), ...(dnsOnly ? [] : [fullest ? `${fullest.cluster}: ${Math.round((100 * fullest.after) / fullest.limit)} % of its limit` : "unknown"]),
      h("button", { type: "button", class: "plain", "aria-label": `Details of losing ${name}`, onclick: () => page.choose({ gone: [name], way: "without" }) }, "Details")];
  }));
}

// A drain reduces shares proportionally, so intermediate loads lie between the current and final loads.
const far = (choice) => Number(choice.far ?? 100) / 100;
const slider = (choice, choose) =>
  h("label", {}, `Drain progress: ${Math.round(100 * far(choice))} %`, h("input", { type: "range", min: 0, max: 100, step: 5, value: choice.far ?? 100, oninput: (event) => choose({ far: event.target.value }) }));

// Summarize the traffic moved, the added latency, the egress cost and the clients with stale DNS answers.
export function impact({ moved, added_ms, crossing_before, crossing_after, egress_before, egress_after, stale, over_limit }) {
  const facts = [
    ["Traffic moved", `${moved.percent} % of all traffic${moved.per_second === null ? ", if all sources send equal amounts" : `, ${number(moved.per_second)} requests/s`}`],
    added_ms !== null && ["Mean round-trip time", `${added_ms < 0 ? "−" : "+"}${number(Math.abs(added_ms))} ms`],
    crossing_before + crossing_after > 0 && ["Cross-cluster requests", `${number(crossing_before)} → ${number(crossing_after)} %`],
    egress_after !== null && ["Egress cost", `${number(egress_before)} → ${number(egress_after)} per hour`],
    stale.length > 0 && ["Clients with a stale DNS answer", stale.map(({ after_s, percent }) => `${number(percent)} % after ${number(after_s)} s`).join(", ")],
  ].filter(Boolean);
  return h("div", { class: "rows" }, h("dl", { class: "facts" }, facts.map(([name, text]) => h("div", {}, h("dt", {}, name), h("dd", {}, text)))),
    over_limit.length > 0 && h("p", { class: "alarm held" }, `Over the limit: ${over_limit.slice(0, 5).join("; ")}${over_limit.length > 5 ? ` and ${over_limit.length - 5} more` : ""}`));
}

// Show each service's changes once for all the client localities that share them.
const groupedChanges = (changes) => groupBy(changes, (row) => row.service).flatMap(([, rows]) => {
  const groupOf = grouping(new Map(groupBy(rows, (row) => row.source).map(([source, some]) => [source, some.map((row) => [row.cluster, row.before, row.after]).join()])));
  return groupBy(rows, (row) => `${groupOf(row.source)} ${row.cluster}`).map(([, [row]]) => ({ ...row, source: groupOf(row.source) }));
});

// Show the problems, loads and weights of a forecast. A lost cluster has neither load nor a limit, and gets no gauge.
export function outcome(result, { over_limit: overLimit, nearly_full: nearlyFull }, progress = 1) {
  const totals = result.totals.filter((row) => row.limit || row.after).map((row) => ({ ...row, after: row.before + progress * (row.after - row.before) }));
  const most = Math.max(1, ...totals.flatMap((row) => [row.before, row.after, row.limit]));
  const wide = (value) => ({ width: `${(100 * value) / most}%` });
  const moved = groupedChanges(result.shares.filter((row) => row.before !== row.after));
  return h("div", { class: "rows" },
    result.undetected?.map((text) => h("p", { class: "alarm" }, prose(text))),
    result.missing_certificates?.map((text) => h("p", { class: "alarm" }, text)),
    result.late_certificates?.map((text) => h("p", { class: "alarm held" }, text)),
    result.unchecked_hosts?.map((text) => h("p", { class: "quiet" }, `${text}.`)),
    result.assumption && h("p", { class: "quiet" }, `DNS fails over only ${result.assumption}.`),
    result.recoveries?.map(({ summary }) => h("p", { class: "alarm held" }, prose(summary))),
    result.bound?.map((text) => h("p", { class: "alarm held" }, text)),
    result.outcomes.map((text) => h("p", { class: "alarm" }, text)),
    totals.length > 0 && h("p", { class: "quiet small" }, "Filled bar: forecast load. Line: current load. Full bar: limit."),
    totals.map((row) => {
      const tone = overLimit.includes(row.cluster) ? "bad" : nearlyFull.includes(row.cluster) ? "held" : "";
      return h("div", { class: "gauge", "data-key": row.cluster },
        h("div", { class: "head" }, h("strong", {}, row.cluster), h("span", { class: "number small" }, `${number(row.before)} now → ${number(row.after)} after${row.limit ? `, limit ${number(row.limit)}` : ""} requests/s`)),
        h("div", { class: "track", "aria-hidden": "true" }, h("i", { class: "room", style: wide(row.limit || row.before) }), h("i", { class: `after ${tone}`, style: wide(row.after) }), h("i", { class: "now", style: wide(row.before) })));
    }),
    moved.length > 0 && h("details", { open: !result.totals.length }, h("summary", {}, `Weight changes (${moved.length})`), table("Traffic split in percent", ["Service", "Source", "Cluster", "Now", "After"], moved.slice(0, 300).map((row) => [row.service, row.source.startsWith("group:") ? sourceCell(row.source) : row.source, row.cluster, String(row.before), String(row.after)]))),
    !moved.length && h("p", { class: "quiet" }, "The traffic split does not change."));
}
