// SPDX-License-Identifier: Apache-2.0
// The traffic flow diagram: sources on the left, clusters on the right. Width is share, and color is health.

import { svg } from "/dashboard/dom.js";
import { localityName, membersOf } from "/dashboard/sources.js";
import { FEW, age, isSilent, number, shorten, sourceName, standing } from "/dashboard/words.js";

const BAR = 9;

// The bars on the right are clusters, or regions if there are many clusters.
function gathered(flows, clusters) {
  const clusterNodes = clusters.map((cluster) => ({ name: cluster.name, region: cluster.region, age: isSilent(cluster) && age(cluster), ...standing(cluster) }));
  if (clusterNodes.length <= FEW) return { flows, targets: clusterNodes };
  const region = new Map(clusterNodes.map((cluster) => [cluster.name, cluster.region]));
  const targets = [...new Set(region.values())].sort().map((name) => {
    const regionClusters = clusterNodes.filter((cluster) => cluster.region === name);
    const well = regionClusters.filter((cluster) => cluster.tone === "good" || cluster.word === "reachable").length;
    const alike = regionClusters.every((cluster) => cluster.tone === regionClusters[0].tone);
    return { name, tone: alike ? regionClusters[0].tone : "held", word: `${well} of ${regionClusters.length} ${clusters[0].stale ? "reachable" : "healthy"}` };
  });
  const of = (source) => source.replace(/^cluster:(.*)/, (_, name) => `cluster:${region.get(name) ?? name}`);
  return { flows: flows.map((flow) => ({ ...flow, source: of(flow.source), cluster: region.get(flow.cluster) ?? flow.cluster })), targets };
}

// Keep the busiest sources and merge the rest into one. Weights are requests/s, or shares if rates are unknown.
// Demand that a stale cluster last reported gets a link of its own, which counts in no label.
function gather(flows) {
  const rateOf = (flow) => (flow.requests_per_s ?? 0) + flow.stale_requests_per_s;
  const known = flows.some((flow) => rateOf(flow) > 0);
  const weigh = (flow) => (known ? rateOf(flow) : flow.share * (flow.members ?? 1));
  const totals = new Map();
  for (const flow of flows) totals.set(flow.source, (totals.get(flow.source) ?? 0) + weigh(flow));
  const sources = [...totals].filter(([, total]) => total > 0).sort((a, b) => b[1] - a[1]);
  const shown = new Set(sources.slice(0, FEW).map(([name]) => name));
  const rest = sources.length - shown.size;
  const links = new Map();
  for (const flow of flows) {
    if (!weigh(flow)) continue;
    const from = shown.has(flow.source) ? flow.source : `… ${rest} more`;
    for (const [old, weight] of [[false, known ? flow.requests_per_s : weigh(flow)], [true, flow.stale_requests_per_s]]) {
      const key = JSON.stringify({ from, to: flow.cluster, old });
      if (weight) links.set(key, (links.get(key) ?? 0) + weight);
    }
  }
  return { known, links: [...links].map(([key, weight]) => ({ ...JSON.parse(key), weight })) };
}

function column(names, weights, height, gap, least) {
  const total = names.reduce((sum, name) => sum + (weights.get(name) ?? 0), 0) || 1;
  const room = height - gap * (names.length - 1) - least * names.length;
  let y = 0;
  return new Map(names.map((name) => {
    const size = least + (room * (weights.get(name) ?? 0)) / total;
    const slot = { y, size, used: 0, weight: weights.get(name) ?? 0 };
    y += size + gap;
    return [name, slot];
  }));
}

const sum = (links, end) => links.reduce((all, link) => all.set(link[end], (all.get(link[end]) ?? 0) + link.weight), new Map());

function ribbon(left, right, link, x0, x1) {
  const from = (link.weight / left.weight) * left.size;
  const to = (link.weight / right.weight) * right.size;
  const [a, b] = [left.y + left.used, right.y + right.used];
  left.used += from;
  right.used += to;
  const middle = (x0 + x1) / 2;
  const f = (value) => value.toFixed(1);
  return `M${x0} ${f(a)}C${middle} ${f(a)} ${middle} ${f(b)} ${x1} ${f(b)}L${x1} ${f(b + to)}C${middle} ${f(b + to)} ${middle} ${f(a + from)} ${x0} ${f(a + from)}Z`;
}

export function flowPicture(all, clusters, width) {
  const { flows, targets } = gathered(all, clusters);
  const { known, links } = gather(flows);
  const narrow = width < 600;
  const [into, outOf] = [sum(links, "to"), sum(links, "from")];
  // A group has no name, so it sorts like its cluster, which keeps ribbons from crossing.
  const sortKey = (source) => (membersOf(source) ? links.find((link) => link.from === source).to : source.split(":")[1]);
  const order = [...outOf.keys()].sort((a, b) => sortKey(a)?.localeCompare(sortKey(b) ?? "") || a.localeCompare(b));
  const names = targets.map((target) => target.name);
  const rows = Math.max(order.length, names.length);
  const height = Math.max(rows * (narrow ? 50 : 58), 220);
  const [gap, least] = [narrow ? 14 : 16, 26];
  const left = column(order, outOf, height, gap, least);
  const right = column(names, into, height, gap, least);
  const [x0, x1] = narrow ? [96, width - Math.min(124, Math.max(92, 22 + 7.5 * Math.max(...names.map((name) => name.length))))] : [170, width - 210];
  const tones = new Map(targets.map((target) => [target.name, target.tone]));
  const current = links.filter((link) => !link.old);
  const [currentInto, currentOutOf] = [sum(current, "to"), sum(current, "from")];
  const rateLabel = (rate) => (rate ? `${number(rate)}${narrow ? "/s" : " req/s"}` : "old data");
  links.sort((a, b) => names.indexOf(a.to) - names.indexOf(b.to) || order.indexOf(a.from) - order.indexOf(b.from));
  const byLeft = [...links].sort((a, b) => order.indexOf(a.from) - order.indexOf(b.from) || names.indexOf(a.to) - names.indexOf(b.to));
  const ribbons = byLeft.filter((link) => right.has(link.to)).map((link) => {
    const share = Math.round((100 * link.weight) / left.get(link.from).weight);
    const tone = link.old ? "idle old" : tones.get(link.to);
    const title = svg("title", {}, `${sourceNameOf(link.from)} → ${link.to}: ${share} %${known ? `, ${number(link.weight)} requests/s` : ""}${link.old ? ", as last reported" : ""}`);
    const d = ribbon(left.get(link.from), right.get(link.to), link, x0 + BAR, x1);
    return [svg("path", { class: `flow ${tone}`, d }, title), tone === "held" && svg("path", { d, fill: "url(#hatch)", "pointer-events": "none" })];
  });
  const sources = order.map((name) => {
    const slot = left.get(name);
    const middle = slot.y + slot.size / 2;
    const examples = membersOf(name) && `${membersOf(name).slice(0, narrow ? 12 : 23)}…`;
    return [
      svg("rect", { class: "idle", x: x0, y: slot.y, width: BAR, height: slot.size, rx: 3 }),
      svg("text", { x: x0 - 10, y: middle + (known || examples ? -2 : 5), "text-anchor": "end" }, narrow ? shortName(name) : longName(name), svg("title", {}, membersOf(name) || sourceNameOf(name))),
      (known || examples !== "") && svg("text", { class: "sub", x: x0 - 10, y: middle + 14, "text-anchor": "end" }, known ? rateLabel(currentOutOf.get(name)) : examples),
    ];
  });
  const ends = targets.map(({ name, tone, word, age: dataAge }) => {
    const slot = right.get(name);
    const middle = slot.y + slot.size / 2;
    const traffic = !slot.weight ? "no traffic" : dataAge || (known && rateLabel(currentInto.get(name)));
    const sub = [narrow && tone !== "good" ? "" : traffic, tone === "good" ? "" : word].filter(Boolean).join(" · ");
    return [
      svg("rect", { class: tone, x: x1, y: slot.y, width: BAR, height: slot.size, rx: 3 }),
      svg("text", { x: x1 + BAR + 9, y: middle - 2, "font-weight": 600 }, shorten(name, narrow ? 14 : 24)),
      svg("text", { class: "sub", x: x1 + BAR + 9, y: middle + 14 }, known || tone !== "good" ? sub : ""),
    ];
  });
  const hatch = svg("pattern", { id: "hatch", width: 9, height: 9, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" }, svg("line", { class: "hatch", x1: 0, y1: 0, x2: 0, y2: 9 }));
  return svg("svg", { class: narrow && "narrow", viewBox: `0 -2 ${width} ${height + 4}`, role: "img", "aria-label": "Traffic flows from sources to clusters; the table below has the same figures" },
    svg("defs", {}, hatch), ribbons.flat().filter(Boolean), sources.flat().filter(Boolean), ends.flat());
}

const sourceNameOf = (name) => (name.startsWith("…") ? `${name.slice(2)} sources` : sourceName(name));

function shortName(name) {
  if (membersOf(name)) return sourceName(name).replace("client ", "");
  const short = name === "clients:default" ? "clients" : name.replace("clients:", "clients ").replace("cluster:", "inside ");
  return shorten(short.length > 13 ? localityName(name).replace("cluster:", "inside ") : short, 13);
}

const longName = (name) => shorten(sourceNameOf(name).length > 22 && name.startsWith("clients:") ? localityName(name) : sourceNameOf(name), 23);
