// SPDX-License-Identifier: Apache-2.0
// The overview page: incidents, planned activity, traffic flow and the health of each cluster.

import { h, prose } from "/dashboard/dom.js";
import { certificateList } from "/dashboard/certificates.js";
import { checkTable } from "/dashboard/checks.js";
import { flowPicture } from "/dashboard/flow.js";
import { activityList, headline, incidentList, singleActiveTable } from "/dashboard/incidents.js";
import { mergeFlows, sourceCell } from "/dashboard/sources.js";
import { eventList, loadEvents } from "/dashboard/timeline.js";
import { FEW, ageNote, duration, isDnsOnly, isSilent, number, sitesOf, standing, table, tag } from "/dashboard/words.js";

const RECENT_EVENTS = 4;
const LISTED_ADDRESSES = 8;

export async function load(api) {
  const [flows, checks, events] = await Promise.all([
    api.seldom("flows"), api.status().then((status) => (isDnsOnly(status) ? api.get(`checks?limit=${LISTED_ADDRESSES + 1}`) : [])), loadEvents(api, { limit: RECENT_EVENTS }),
  ]);
  return { flows: mergeFlows(flows), checks, events };
}

// The incidents and clusters come from the status, so they show even if `load` fails.
export const worksWithoutData = true;

export function view({ status, data, mayAct, width, grey, frozen, overdue, now }) {
  const flows = data?.flows ?? [];
  const many = status.clusters.length > FEW;
  const total = flows.reduce((sum, flow) => sum + (flow.requests_per_s ?? 0), 0);
  const hasDemand = flows.some((flow) => flow.requests_per_s !== null);
  const hasGateways = !isDnsOnly(status);
  const active = status.clusters.filter((cluster) => cluster.state === "active");
  const well = active.filter((cluster) => standing(cluster).tone === "good").length;
  const reached = active.filter((cluster) => cluster.own_checks?.passed).length;
  const health = !frozen ? `${well} of ${active.length} clusters healthy`
    : `Stored health is ${duration(status.state_age_s)} old${active.some((cluster) => cluster.own_checks) ? ` · ${status.name} reaches ${reached} of ${active.length} clusters` : ""}`;
  return [
    grey ? h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "The current state is unknown"), h("p", { class: "quiet" }, "The last known state follows.")) : h("div", { class: "lead" },
      h("h1", { tabindex: "-1" }, headline(status.incidents), status.nodes?.slice(1).some((node) => node.open_incidents !== 0) ? " on this node" : ""),
      h("p", { class: "quiet" }, `${health} · ${status.services} ${status.services === 1 ? "service" : "services"}`, total && status.etcd_connected ? ` · ${number(total)} requests/s of demand (smoothed${active.some(isSilent) ? ", without silent clusters" : ""})` : "",
        status.settled ? "" : " · changes in progress")),
    incidentList(status.incidents, now),
    activityList(status.activity, now),
    certificateList(status.certificates, status.etcd_connected),
    singleActiveTable(status.single_active),
    status.nodes?.length > 1 && h("section", { class: "card", "aria-labelledby": "nodes" }, h("h2", { id: "nodes" }, "Nodes"),
      table("This node and its peers", ["Node", "DNS", "State", "Incidents", "Details"], status.nodes.map((node) => nodeRow(node, status)))),
    data?.checks.length > 0 && h("section", { class: "card", "aria-labelledby": "addresses" },
      h("div", { class: "head" }, h("h2", { id: "addresses" }, "Addresses"), data.checks.length > LISTED_ADDRESSES && h("a", { href: "#/checks" }, "All addresses")),
      checkTable(data.checks.slice(0, LISTED_ADDRESSES), now)),
    h("section", { class: "card", "aria-labelledby": "flows" },
      h("div", { class: "head" }, h("h2", { id: "flows" }, many ? "Traffic flow by region" : "Traffic flow", !status.etcd_connected && " (last known)"), legend(status)),
      flows.length ? flowPicture(flows, status.clusters, width) : h("p", { class: "quiet" }, !data ? (overdue ? "No data has arrived." : "Loading…") : status.services ? "No traffic is routed to any cluster." : "No services are defined yet. Run gtm apply -f FILE"),
      flows.length > 0 && h("p", { class: "quiet small" }, hasDemand ? "Widths show demand, split as planned. Demand is smoothed: it rises over 30 s and falls over 5 min."
        : "Widths show the planned split, with every source counted equally. No requests are measured."),
      flows.length > 0 && h("details", {}, h("summary", {}, "Show as a table"),
        table(`Planned share of each source's ${hasDemand ? "demand" : "traffic"}, by cluster`, ["Source", "Cluster", "Share", ...(hasDemand ? ["Requests/s (smoothed)"] : []), "Services"],
          largest(flows).map((flow) => [sourceCell(flow.source), flow.cluster, `${flow.share} %`, ...(hasDemand ? [flowRate(flow)] : []), String(flow.services)])))),
    siteTable(status.clusters),
    h("section", { "aria-labelledby": "clusters", class: "lead" }, h("h2", { id: "clusters" }, "Clusters"),
      h("div", { class: "grid" }, shown(status).map((cluster) => card(cluster, flows, mayAct, status.incidents))),
      many && h("details", {}, h("summary", {}, `All ${status.clusters.length} clusters`), h("div", { class: "card" },
        table("Clusters", ["Cluster", "Region", "State", "Healthy endpoints", ...(hasGateways ? ["Gateways in rotation"] : [])], status.clusters.map((cluster) => {
          const { tone, word } = standing(cluster);
          const endpoints = `${cluster.healthy} of ${cluster.endpoints}`;
          return [cluster.name, cluster.region, tag(tone, word), isSilent(cluster) ? h("span", { class: "old" }, endpoints, " ", ageNote(cluster)) : endpoints, ...(hasGateways ? [gatewayCount(cluster)] : [])];
        }))))),
    data && data.events?.length !== 0 && h("section", { class: "card", "aria-labelledby": "recent" },
      h("div", { class: "head" }, h("h2", { id: "recent" }, "Recent changes"), h("a", { href: "#/decisions" }, "All changes")),
      eventList(data.events)),
  ];
}

// Without a site that differs from its cluster, this would only repeat the clusters.
function siteTable(clusters) {
  const member = (cluster) => h("span", {}, cluster.name, " ", tag(standing(cluster).tone, standing(cluster).word));
  return clusters.some((cluster) => cluster.site) && h("section", { class: "card tall", "aria-labelledby": "sites" }, h("h2", { id: "sites" }, "Sites"),
    table("Sites and their clusters, which can fail together", ["Site", "Clusters"], sitesOf(clusters).map(([site, members]) => [site, h("div", { class: "members" }, members.map(member))])));
}

const NODE_TONES = { self: "good", synced: "good", settling: "idle", connecting: "idle", differs: "held", silent: "bad" };
const incidentCount = (count) => (count ? tag("held", `${count} ${count === 1 ? "incident" : "incidents"}`) : count === 0 ? "none" : "unknown");
const nodeRow = ({ name, dns, state, error, differences, open_incidents: count }, { incidents }) =>
  [name, dns.join(", ") || "–", tag(NODE_TONES[state], state === "self" ? "this node" : state), incidentCount(state === "self" ? incidents.length : count),
    error ? prose(error) : differences.map(({ text }) => text).join("; ") || "–"];

function flowRate({ requests_per_s: current, stale_requests_per_s: stale }) {
  if (!stale) return current === null ? "unknown" : number(current);
  return [current > 0 && `${number(current)} and `, h("span", { class: "old" }, `${number(stale)} last reported`)];
}

// A lost cluster's gateways get no traffic, whatever their last state was.
const gatewayCount = ({ liveness, gateways, gateways_in: inRotation }) => `${liveness === "LOST" ? 0 : inRotation.length} of ${gateways.length}`;

// In a large fleet, show only the largest flows and the unhealthy clusters, worst first.
const MAX_ROWS = 200;
const largest = (flows) => {
  const activeFlows = flows.filter((flow) => flow.share > 0);
  return activeFlows.length > MAX_ROWS ? activeFlows.sort((a, b) => (b.requests_per_s ?? b.share) - (a.requests_per_s ?? a.share)).slice(0, MAX_ROWS) : activeFlows;
};
const WORST = ["bad", "held", "idle"];
const shown = ({ clusters }) => {
  if (clusters.length <= FEW) return clusters;
  const rank = (cluster) => WORST.indexOf(standing(cluster).tone);
  return clusters.filter((cluster) => rank(cluster) >= 0).sort((a, b) => rank(a) - rank(b)).slice(0, FEW);
};

const legend = (status) =>
  h("p", { class: "legend" }, [["good", "healthy"], ["held", isDnsOnly(status) ? "degraded" : "stale or degraded"], ["bad", status.etcd_connected ? "out of rotation" : "unreachable"], ["idle", isDnsOnly(status) ? "set by an operator" : "set by an operator, or old data"]].map(([tone, text]) => h("span", {}, h("i", { class: tone }), text)));

function card(cluster, flows, mayAct, incidents) {
  const { tone, word, text } = standing(cluster);
  const rate = flows.filter((flow) => flow.cluster === cluster.name).reduce((sum, flow) => sum + (flow.requests_per_s ?? 0), 0);
  const silent = isSilent(cluster);
  const isDrained = ["draining", "drained"].includes(word);
  // A drain does not end errors that a change caused, or that all clusters share. Their incident names the next step.
  const hasErrors = word === "failing" && incidents.some(({ kind, clusters }) => kind === "service-errors" && clusters.includes(cluster.name));
  const details = [cluster.site && `site ${cluster.site}`, cluster.region !== cluster.site && cluster.region, !silent && cluster.unknown && `${cluster.unknown} unknown`, !silent && cluster.passive_replicas && `${cluster.passive_replicas} on standby`, cluster.has_agent && `${gatewayCount(cluster)} gateways in rotation`, !silent && rate && `${number(rate)} requests/s planned`];
  return h("article", { class: `card cluster ${tone}`, "data-key": cluster.name },
    h("div", { class: "head" }, h("h3", {}, cluster.name), tag(tone, word)),
    h("p", { class: silent && "old" }, h("span", { class: "big number" }, `${cluster.healthy} of ${cluster.endpoints}`), h("span", { class: "quiet small" }, silent ? " were healthy" : " endpoints healthy")),
    silent ? ageNote(cluster) : cluster.endpoints > 0 && h("meter", { min: 0, max: cluster.endpoints, low: cluster.endpoints * 0.5, high: cluster.endpoints * 0.85, optimum: cluster.endpoints, value: cluster.healthy, "aria-label": `Healthy endpoints of ${cluster.name}` }),
    h("p", { class: "quiet small" }, details.filter(Boolean).join(" · ")),
    tone !== "good" && h("p", { class: "small" }, text),
    cluster.health.services.map((service) => h("a", { class: "small", href: `#/services/${service}` }, service)),
    mayAct && !hasErrors && h("p", { class: "small" }, h("a", { href: `#/drain/${encodeURIComponent(cluster.name)}` }, `${isDrained ? "Undrain" : "Drain"} ${cluster.name}…`)));
}
