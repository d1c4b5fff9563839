// SPDX-License-Identifier: Apache-2.0
// One service's measured traffic: by cluster, by response class and by subset.

import { h } from "/dashboard/dom.js";
import { chart, lines, pointsOf, spanOf } from "/dashboard/lines.js";
import { NO_SIGNALS, ageNote, colour, errors, isSilent, millis, percent, rate, table, tag } from "/dashboard/words.js";

const CLASSES = { success: ["2xx and 3xx", "good"], client_error: ["4xx", "held"], error: ["5xx and other errors", "bad"] };
const HEADS = ["Requests/s", "Errors", "4xx", "p50", "p99"];
const figures = (row) => [rate(row.requests_per_s), errors(row.error_ratio), percent(row.client_error_ratio), millis(row.p50_ms), millis(row.p99_ms)];

// `gtm dashboard` also serves this page for an older manager, which has no `failing_calls`.
const NO_CALLS = { series: [] };
const areCallersFailing = ({ series }) => series.some(({ values }) => values.error_ratio.at(-1) !== null);

export function traffic({ summary, clusters, history, failing_calls: calls = NO_CALLS }, status, marks) {
  const names = status.clusters.length <= 8 ? status.clusters.map((cluster) => cluster.name) : history.series.map((series) => series.name).sort();
  const colours = (name) => colour(names, name);
  const callers = (metric, scale) => calls.series.map((series) => ({ name: "at the callers", colour: "bad", points: pointsOf(calls, series, metric, scale) }));
  const hasSignals = [...history.series, ...calls.series].some((series) => series.values.requests_per_s.some((value) => value !== null));
  const split = history.series.flatMap((series) => ["planned", "measured"].map((kind) =>
    ({ name: `${series.name} ${kind}`, colour: colours(series.name), wide: kind === "planned", points: pointsOf(history, series, `${kind}_share`, 100) })));
  const silent = new Map(status.clusters.filter(isSilent).map((cluster) => [cluster.name, cluster]));
  const title = (row) => [row.cluster, row.impaired && [" ", tag("bad", "impaired")], silent.has(row.cluster) && [" ", ageNote(silent.get(row.cluster))]];
  return h("section", { class: "card", "aria-labelledby": "traffic" }, h("h2", { id: "traffic" }, "Traffic by cluster"),
    summary.requests_per_s === null && h("p", { class: "quiet" }, NO_SIGNALS),
    areCallersFailing(calls) && h("p", { class: "alarm" }, `${percent(summary.error_ratio)} of the calls fail at the callers' gateways. A cluster's figures count only the requests that reach its endpoints.`),
    h("div", { class: "charts" },
      hasSignals && [
        chart(history, "requests_per_s", { label: "Request rate", unit: "/s", colours, marks, before: callers("requests_per_s") }),
        chart(history, "error_ratio", { label: "Errors", unit: "%", scale: 100, top: 1, colours, marks, before: callers("error_ratio", 100) }),
        chart(history, "p99_ms", { label: "Latency, 99th percentile", unit: "ms", colours, marks })],
      lines({ series: split, label: "Planned share (wide) and measured share (thin)", unit: "%", top: 100, span: spanOf(history), marks })),
    clusters.length > history.series.length && history.series.length > 0 && h("p", { class: "quiet small" }, `The charts show the first ${history.series.length} of ${clusters.length} clusters.`),
    h("div", { class: clusters.length > 14 && "tall" }, table("Current traffic, worst cluster first", ["Cluster", "Planned", "Measured", ...HEADS], [
      ...clusters.map((row) => [title(row), percent(row.planned_share), percent(row.measured_share), ...figures(row)]),
      [clusters.some((row) => silent.has(row.cluster)) ? "All reporting clusters" : "All clusters", "", "", ...figures(summary)]])));
}

export function responses({ summary, responses: history, failing_calls: calls = NO_CALLS }, marks) {
  const series = Object.entries(CLASSES).flatMap(([key, [name, tone]]) =>
    history.series.filter((series) => series.name === key).map((series) => ({ name, colour: tone, points: pointsOf(history, series, "requests_per_s") })));
  const share = (key) => h("div", { "data-response-class": key }, h("dt", {}, CLASSES[key][0]), h("dd", {}, percent(summary[`${key}_ratio`])));
  return h("section", { class: "card", "aria-labelledby": "responses" }, h("h2", { id: "responses" }, "Responses"),
    summary.error_ratio === null
      ? h("p", { class: "quiet" }, summary.requests_per_s === null ? NO_SIGNALS : "The service gets no requests.")
      : h("dl", { class: "facts" }, Object.keys(CLASSES).map(share)),
    summary.error_ratio !== null && summary.success_ratio === null && h("p", { class: "quiet" }, areCallersFailing(calls)
      ? "While calls fail at the callers' gateways, only their failures are counted here, whatever their status."
      : "Only errors are known, because a cluster's signals have no status codes. Signals from Prometheus lack them."),
    series.length > 0 && [lines({ series, label: "Attempts by response class", unit: "/s", span: spanOf(history), marks }),
      h("p", { class: "quiet small" }, "Counted at the serving clusters, including retries. Other errors are resets, timeouts and gRPC server-side codes. 2xx and 3xx is the remainder, so it includes attempts that still wait for a response.")]);
}

export const subsets = ({ subsets: rows }) =>
  rows.length > 0 && h("section", { class: "card", "aria-labelledby": "subsets" }, h("h2", { id: "subsets" }, "Subsets"),
    table("Subsets in the reporting clusters. An endpoint can be in several.", ["Subset", "Healthy endpoints", "Measured", ...HEADS],
      rows.map((row) => [row.subset, row.total ? `${row.healthy} of ${row.total}` : "–", percent(row.measured_share), ...figures(row)])));
