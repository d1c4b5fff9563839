// SPDX-License-Identifier: Apache-2.0
// The DNS page: planned answers by host and client locality, next to where requests arrive.

import { h } from "/dashboard/dom.js";
import { chart, rangeOf, rangePicker } from "/dashboard/lines.js";
import { memberList, mergeFlows, mergeRows } from "/dashboard/sources.js";
import { colour, groupBy, mix, nodeName, sourceName } from "/dashboard/words.js";

const MAX_HOSTS = 60;
const MAX_ROWS = 1000;

export async function load(api, _path, choice) {
  const find = encodeURIComponent(choice.text ?? "");
  const [rows, flows, rates] = await Promise.all([api.get(`services?from=clients&find=${find}&limit=${MAX_ROWS}`), api.seldom("flows"), api.get(`dns/rates?range_s=${rangeOf(choice)}`)]);
  const services = groupBy(rows, (row) => row.service);
  // A full page may end in the middle of a service's localities.
  const isCut = rows.length === MAX_ROWS;
  return { services: (isCut && services.length > 1 ? services.slice(0, -1) : services).filter(([, some]) => some[0].hosts.length), isCut, flows: mergeFlows(flows), rates };
}

export function view({ status, data, choice, choose }) {
  const clusters = status.clusters.map((cluster) => cluster.name);
  const services = data?.services ?? [];
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "DNS answers"), h("p", { class: "quiet" }, "The split of DNS answers by client locality. Each cycle of answers matches this split exactly.",
      status.digests.table ? ` This node's answer table: ${status.digests.table}.` : "")),
    data && queries(data.rates, status, choice, choose),
    landed(data?.flows ?? [], clusters, choice, choose),
    h("section", { class: "card", "aria-label": "Hosts" },
      h("label", {}, "Find a host", h("input", { type: "search", value: choice.text ?? "", placeholder: "web.example.com", oninput: (event) => choose({ text: event.target.value }) })),
      services.length ? h("div", { class: "rows" }, services.slice(0, MAX_HOSTS).map(([name, rows]) => host(name, rows, clusters)),
        (data.isCut || services.length > MAX_HOSTS) && h("p", { class: "quiet" }, "More hosts exist. Search to narrow the list.")) : h("p", { class: "quiet" }, data ? "No matching hosts." : "Loading…")),
  ];
}

function queries({ by_rcode: byCode, by_cluster: byCluster }, status, choice, choose) {
  const clusters = status.clusters.map((cluster) => cluster.name);
  const draw = (label, history, colours) => chart(history, "queries_per_s", { label, unit: "/s", colours });
  return h("section", { class: "card", "aria-labelledby": "queries" },
    h("div", { class: "head" }, h("h2", { id: "queries" }, `Queries answered by ${nodeName(status)}, averaged over 10 s`), rangePicker(choice, choose)),
    byCode.series.length
      ? h("div", { class: "charts" }, draw("Queries by response code", byCode), byCluster.series.length > 0 && draw("Steered answers by cluster", byCluster, clusters.length <= 8 ? (name) => colour(clusters, name) : undefined))
      : h("p", { class: "quiet" }, status.digests.table ? "This process answered no queries in this time range." : "This process does not serve DNS. Open the dashboard of a DNS node to see its query rates."));
}

const host = (name, rows, clusters) =>
  h("article", { "data-key": name, class: "rows" },
    h("div", { class: "head" }, h("h2", {}, rows[0].hosts.join(", ")), h("span", { class: "quiet small" }, h("a", { href: `#/services/${name}` }, name), ` · TTL ${rows[0].ttl_s} s`)),
    mergeRows(rows).rows.map((row) => h("div", { class: "row" }, h("span", {}, sourceName(row.source)),
      Object.keys(row.targets).length ? mix(clusters, row.targets) : h("span", { class: "tag bad" }, "no address"), memberList(row.source, "under"))));

// A resolver serves one cached answer to all its clients for a TTL. With n resolvers of similar size, a share w
// is therefore measured with a standard deviation of sqrt(w (1 - w) / n).
const RESOLVERS = { 10: "10 (few)", 50: "50 (an internet service)", 400: "400 (very many)" };
const noise = (percent, resolvers) => 2 * Math.sqrt((percent * (100 - percent)) / resolvers);

function band({ cluster, share, measured }, resolvers) {
  if (measured === null) return h("span", { class: "old" }, `${cluster}: no current data`);
  const off = Math.abs(measured - share);
  const ends = [Math.max(0, share - noise(share, resolvers)), Math.min(100, share + noise(share, resolvers))].map(Math.round);
  const usual = off <= noise(share, resolvers) + 0.5;
  return h("span", { class: usual ? "" : "down" }, `${cluster}: ${[...new Set(ends)].join("–")} % expected, ${Math.round(measured)} % arrive (smoothed)${usual ? "" : ", outside the expected range"}`);
}

function landed(flows, clusters, choice, choose) {
  const resolvers = Number(choice.resolvers ?? 50);
  const sources = [...new Set(flows.filter((flow) => flow.measured !== null).map((flow) => flow.source))];
  const unknown = [...new Set(flows.filter((flow) => flow.stale_requests_per_s > 0 && !flow.source.startsWith("cluster:")).map((flow) => flow.source))];
  return sources.length + unknown.length > 0 && h("section", { class: "card", "aria-labelledby": "landed" },
    h("h2", { id: "landed" }, "DNS answers and arriving requests"),
    h("p", { class: "quiet small" }, "Thick bar: current answers for all hosts. Thin bar: where requests arrive, smoothed over up to 5 min. The two differ after a change, while resolvers cache older answers, and when a few resolvers serve many clients. The expected range covers 95 % of random variation."),
    h("label", {}, "Number of resolvers", h("select", { onchange: (event) => choose({ resolvers: event.target.value }) }, Object.entries(RESOLVERS).map(([value, text]) => h("option", { value, selected: Number(value) === resolvers }, text)))),
    h("div", { class: "rows" }, sources.map((source) => {
      const sourceFlows = flows.filter((flow) => flow.source === source);
      return h("div", { class: "row", "data-key": source }, h("strong", {}, sourceName(source)),
        mix(clusters, Object.fromEntries(sourceFlows.map((flow) => [flow.cluster, flow.share])), { label: "answered: " }),
        h("div", { class: "under" }, mix(clusters, Object.fromEntries(sourceFlows.map((flow) => [flow.cluster, flow.measured ?? 0])), { thin: true, label: "arrivals, smoothed: " })),
        h("p", { class: "legend number under" }, sourceFlows.filter((flow) => flow.share || flow.measured >= 0.5).map((flow) => band(flow, resolvers))), memberList(source, "under"));
    })),
    unknown.length > 0 && h("p", { class: "old small" }, `No current data for ${unknown.map(sourceName).join(", ")}: some of their requests go to a cluster whose agent is silent.`));
}
