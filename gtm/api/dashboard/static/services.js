// SPDX-License-Identifier: Apache-2.0
// The page of one service: its incidents, rollout, traffic, shares by source, health by cluster, and the explanation of the plan.

import { h } from "/dashboard/dom.js";
import { certificateList } from "/dashboard/certificates.js";
import { checkTable } from "/dashboard/checks.js";
import { explanation } from "/dashboard/explanation.js";
import { activityList, incidentList, singleActiveTable } from "/dashboard/incidents.js";
import { lines, rangeOf, rangePicker } from "/dashboard/lines.js";
import { currentRollout, rolloutCard } from "/dashboard/rollouts.js";
import * as list from "/dashboard/service-list.js";
import { memberList, mergeFlows, mergeRows, splitKey } from "/dashboard/sources.js";
import { eventList, loadEvents, marksOf } from "/dashboard/timeline.js";
import { responses, subsets, traffic } from "/dashboard/traffic.js";
import { NotFound } from "/dashboard/visit.js";
import { FEW, ageNote, colour, duration, failureRate, few, groupBy, isDnsOnly, isSilent, mix, number, serviceHealth, sourceName, table, tag } from "/dashboard/words.js";

const LISTED_EVENTS = 5;
const MARKED_EVENTS = 100;

export async function load(api, [namespace, name], choice) {
  if (!name) return list.load(api);
  const chosen = `${namespace}/${name}`;
  const rows = (await api.get(`services?find=${encodeURIComponent(chosen)}`)).filter((row) => row.service === chosen);
  if (!rows.length) throw new NotFound(`There is no service ${chosen}.`);
  const source = rows.some((row) => row.source === choice.source) ? choice.source : rows[0].source;
  const from = `from=${encodeURIComponent(source)}`;
  const [service, flows, lines, past, measured, checks, rollouts, events, incidents] = await Promise.all([
    api.get(`services/${chosen}`), api.get(`flows?service=${encodeURIComponent(chosen)}`),
    api.get(`services/${chosen}/explain?${from}`), api.get(`services/${chosen}/history?${from}`),
    api.get(`services/${chosen}/traffic?range_s=${rangeOf(choice)}`), api.get(`checks?service=${encodeURIComponent(chosen)}&limit=100`),
    api.seldom("rollouts"), loadEvents(api, { service: chosen, limit: MARKED_EVENTS }), loadIncidents(api, chosen),
  ]);
  return { chosen, rows, source, service, flows, lines, past, measured, checks, events, incidents, rollout: currentRollout(rollouts, chosen) };
}

// `gtm dashboard` also serves this page for an older manager, which has only the fleet's list.
async function loadIncidents(api, service) {
  try {
    return await api.get(`services/${service}/incidents`);
  } catch (error) {
    if (error.status !== 404) throw error;
    return (await api.status()).incidents.filter((incident) => incident.services.includes(service));
  }
}

// Activity that names no service affects all services of its clusters.
const affects = ({ services, clusters }, { chosen, service }) =>
  services.length ? services.includes(chosen) : clusters.some((name) => name in service.plan.clusters);

export function view(page) {
  const { status, path, data, choice, choose, entries, now } = page;
  if (!path[1]) return list.view(page);
  const plan = data?.service.plan;
  const head = h("div", { class: "head" }, h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, path.slice(0, 2).join("/")),
    plan && h("p", { class: "quiet" }, serviceHealth(data.measured.summary.health, status), " ", plan.hosts.join(", ") || "no hosts in DNS", ` · DNS TTL ${plan.ttl_s} s`, plan.next_change_at === null ? "" : ` · next scheduled change in ${duration(plan.next_change_at - status.plan_time)}`,
      plan.hosts.length > 0 && [" · ", h("a", { href: `#/map/${data.chosen}` }, "Map and address lookup")])),
    plan && rangePicker(choice, choose));
  if (!data) return [head, h("p", { class: "quiet" }, "Loading…")];
  const marks = marksOf(data.events);
  const dnsOnly = isDnsOnly(status, status.clusters.filter((cluster) => cluster.name in plan.clusters));
  const split = h("section", { class: "card", "aria-labelledby": "shares" },
    h("div", { class: "head" }, h("h2", { id: "shares" }, "Traffic split"), !dnsOnly && h("p", { class: "quiet small" }, "Thick bar: planned. Thin bar: where clients arrive, smoothed over up to 5 min.")), shares(data, status.clusters));
  return [
    head,
    incidentList(data.incidents, now),
    activityList(status.activity.filter((activity) => affects(activity, data)), now),
    certificateList(status.certificates?.filter((row) => row.service === data.chosen), status.etcd_connected),
    singleActiveTable(status.single_active?.filter((group) => group.services.includes(data.chosen))),
    data.rollout && rolloutCard(data.rollout),
    dnsOnly ? [addresses(data, now), split] : [traffic(data.measured, status, marks), responses(data.measured, marks), subsets(data.measured)],
    h("section", { class: "card", "aria-labelledby": "changes" },
      h("div", { class: "head" }, h("h2", { id: "changes" }, "Recent changes"), h("p", { class: "quiet small" }, "The charts mark changes with dashed lines.")),
      eventList(data.events, LISTED_EVENTS)),
    !dnsOnly && split,
    h("section", { class: "card", "aria-labelledby": "lately" }, h("div", { class: "head" }, h("h2", { id: "lately" }, `Traffic from ${sourceName(data.source)}`), h("p", { class: "quiet small" }, dnsOnly ? "The planned split, kept for one hour." : "Wide line: planned. Thin line: where clients arrive, smoothed over up to 5 min. Kept for one hour.")),
      lately(data, entries, status.clusters, Math.min(3600, rangeOf(choice)), marks, dnsOnly)),
    !dnsOnly && h("section", { class: "card", "aria-labelledby": "health" }, h("h2", { id: "health" }, "Health"), health(data.service, status),
      data.checks.length > 0 && checkTable(data.checks, now)),
    h("section", { class: "card", "aria-labelledby": "why" },
      h("div", { class: "head" }, h("h2", { id: "why" }, "Routing explanation"), h("label", {}, "Source", h("select", { onchange: (event) => choose({ source: event.target.value }) }, data.rows.map((row) => h("option", { value: row.source, selected: row.source === data.source }, sourceName(row.source)))))),
      explanation(data.lines, data.chosen)),
  ];
}

// Without gateways, the checks are all that gtm measures.
function addresses({ checks, service: { standing } }, now) {
  const facts = groupBy(standing.filter((row) => row.penalty || row.out_s !== null), (row) => row.cluster);
  return h("section", { class: "card", "aria-labelledby": "addresses" }, h("h2", { id: "addresses" }, "Addresses"),
    checks.length ? checkTable(checks, now) : h("p", { class: "quiet" }, "The service has no addresses."),
    facts.map(([cluster, rows]) => h("div", { class: "choices small" }, h("strong", {}, cluster), flapping(rows, false))));
}

// Show the busiest sources. If there are few, show all in their original order. A lost cluster has no callers.
function shares({ rows: all, flows: allFlows }, fleet) {
  const clusters = fleet.map((cluster) => cluster.name);
  const lost = fleet.filter((cluster) => cluster.liveness === "LOST").map((cluster) => `cluster:${cluster.name}`);
  const { rows, groupOf } = mergeRows(all.filter((row) => !lost.includes(row.source)), (row) => splitKey(row.targets) + row.because);
  const flows = mergeFlows(allFlows, groupOf);
  const asked = new Map();
  for (const flow of flows) asked.set(flow.source, (asked.get(flow.source) ?? 0) + (flow.requests_per_s ?? 0));
  const sorted = rows.length > FEW ? [...rows].sort((a, b) => (asked.get(b.source) ?? 0) - (asked.get(a.source) ?? 0)) : rows;
  return few(sorted.map((row) => share(row, flows, clusters)), "sources");
}

function share(row, flows, clusters) {
  const sourceFlows = flows.filter((flow) => flow.source === row.source);
  const rate = sourceFlows.reduce((sum, flow) => sum + (flow.requests_per_s ?? 0), 0);
  const measured = Object.fromEntries(sourceFlows.filter((flow) => flow.measured !== null).map((flow) => [flow.cluster, flow.measured]));
  return h("div", { class: "row", "data-key": row.source },
    h("div", {}, h("strong", {}, sourceName(row.source)), rate > 0 && h("div", { class: "quiet small" }, `${number(rate)} req/s, smoothed`)),
    mix(clusters, row.targets, { label: "planned: " }),
    Object.keys(measured).length > 0 && h("div", { class: "under" }, mix(clusters, measured, { thin: true, label: "arrivals, smoothed: " })),
    h("p", { class: "quiet small under" }, row.because, row.fallbacks.length ? `. Fallbacks: ${row.fallbacks.slice(0, 3).join(", ")}${row.fallbacks.length > 3 ? ` and ${row.fallbacks.length - 3} more` : ""}` : ""),
    memberList(row.source, "under"));
}

// The manager's history of the last hour. Changes after its last sample come from the decision log.
function lately({ chosen, rows, source, past, flows, measured }, entries, fleet, seconds, marks, dnsOnly) {
  const clusters = fleet.map((cluster) => cluster.name);
  const now = measured.history.at_s.at(-1);
  const last = past.at_s.at(-1) ?? now;
  const moves = entries.filter((entry) => entry.kind === "shares" && entry.subject === chosen && entry.sources.includes(source) && entry.at_s > last && entry.at_s < now).reverse();
  const points = (values) => past.at_s.map((at, index) => [at, values?.[index] ?? null]);
  const series = fleet.flatMap((cluster) => {
    const { name } = cluster;
    const pastSeries = past.series.find((series) => series.cluster === name);
    const flow = flows.find((candidate) => candidate.source === source && candidate.cluster === name);
    const present = rows.find((row) => row.source === source).targets[name] ?? 0;
    const planned = [...points(pastSeries?.planned), ...moves.map((entry) => [entry.at_s, entry.after[name] ?? 0]), [now, present]];
    // A cluster without a flow gets none of the source's requests. The last point is never left out, or the legend would show an old value.
    const isKnown = flows.some((candidate) => candidate.source === source && candidate.measured !== null) && !isSilent(cluster);
    const came = [...points(pastSeries?.measured), [now, isKnown ? flow?.measured ?? 0 : null]];
    return [...planned, ...came].some(([, share]) => share) ? [{ name: `${name} planned`, colour: colour(clusters, name), wide: true, points: planned }, { name: `${name} arrivals (smoothed)`, colour: colour(clusters, name), points: came }].slice(0, dnsOnly ? 1 : 2) : [];
  });
  return lines({ series, top: 100, unit: "%", label: `Split of the traffic from ${sourceName(source)}`, span: [now - seconds, now], marks });
}

function health({ reports, plan, standing, targets = [] }, status) {
  const names = [...new Set([...Object.keys(reports), ...Object.keys(plan.clusters)])].sort();
  return table("Endpoints, gateways and flap penalties by cluster", ["Cluster", "Endpoints", "Gateways in rotation", "Flapping", "Failing endpoints"], names.map((name) => {
    const clusterPlan = plan.clusters[name] ?? { healthy: 0, total: 0, ingress_gateways: [], public_gateways: [] };
    const unknown = targets.filter((target) => target.cluster === name && target.is_outdated).length;
    const healthy = clusterPlan.healthy - targets.filter((target) => target.cluster === name && (target.is_outdated || target.fails_without_quorum || (target.healthy && target.is_intermittent))).length;
    const tone = plan.active && plan.active.cluster !== name ? "idle" : !healthy && !unknown ? "bad" : healthy < clusterPlan.total ? "held" : "good";
    const cluster = status.clusters.find((candidate) => candidate.name === name) ?? {};
    const endpoints = `${healthy} of ${clusterPlan.total}${unknown ? `, ${unknown} unknown` : ""}`;
    const facts = standing.filter((row) => row.cluster === name && (row.penalty || row.out_s !== null));
    const failing = reports[name]?.failing ?? [];
    const checks = targets.filter((target) => target.cluster === name).flatMap((target) => target.votes.filter((vote) => !vote.healthy || vote.failure_rate).map((vote) => h("div", { class: "small" }, `${target.address || target.target}: ${vote.healthy ? failureRate(vote.failure_rate) : vote.reason} (${vote.witness})`)));
    return [name, isSilent(cluster) ? [tag("idle", endpoints), " ", ageNote(cluster)] : tag(tone, endpoints),
      cluster.liveness === "LOST" ? "none" : `${clusterPlan.public_gateways.length} public, ${clusterPlan.ingress_gateways.length} ingress`,
      facts.length ? flapping(facts) : "none recently",
      checks.length ? few(checks, "failures", "") : failing.length ? failing.slice(0, 3).map((endpoint) => h("div", { class: "small" }, `${endpoint.address}:${endpoint.port} ${endpoint.reason}`)) : "none"];
  }));
}

// List the listeners that are out of rotation and why. For the others, show the highest flap penalty and its limit.
function flapping(facts, hasListeners = true) {
  const out = facts.filter((row) => row.out_s !== null);
  const worst = facts.filter((row) => row.out_s === null).sort((a, b) => b.penalty - a.penalty)[0];
  return [
    out.map((row) => h("div", {}, `${hasListeners ? `${row.side} ` : ""}out of rotation for ${duration(row.out_s)} (${row.reason})${row.reuse_in_s ? `, failback in ${duration(row.reuse_in_s)} at the earliest` : ""}`)),
    worst && h("div", {}, h("meter", { min: 0, max: worst.out_above, low: worst.out_above / 2, high: worst.out_above, optimum: 0, value: worst.penalty, "aria-label": `Flap penalty of ${worst.cluster}` }), h("span", { class: "quiet small" }, `penalty ${worst.penalty}, suppressed above ${worst.out_above}`)),
  ];
}
