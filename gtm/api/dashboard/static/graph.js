// SPDX-License-Identifier: Apache-2.0
// The service graph: sources call services, and clusters serve them. Width is request rate, and color is errors.

import { h, svg } from "/dashboard/dom.js";
import { FEW, errorTone, errors, noSignals, percent, rate, sourceName, table } from "/dashboard/words.js";

const [NODE, HEIGHT, GAP] = [190, 44, 12];

export const load = (api, _path, choice) => api.get(`graph?find=${encodeURIComponent((choice.text ?? "").trim())}`);

// Sum the rates of some edges, and weigh their error ratios by rate.
function total(edges) {
  const sum = (some, value) => some.reduce((all, edge) => all + value(edge), 0);
  const [counted, judged] = [edges.filter((edge) => edge.requests_per_s !== null), edges.filter((edge) => edge.error_ratio !== null && edge.requests_per_s > 0)];
  return {
    requests_per_s: counted.length ? sum(counted, (edge) => edge.requests_per_s) : null,
    error_ratio: judged.length ? sum(judged, (edge) => edge.requests_per_s * edge.error_ratio) / sum(judged, (edge) => edge.requests_per_s) : null,
  };
}

const groups = (items, key) => [...items.reduce((all, item) => all.set(key(item), [...(all.get(key(item)) ?? []), item]), new Map())];

// One side of the graph. Beyond the worst and busiest nodes, the rest are merged into one.
function side(edges, nameOf) {
  const worst = (peerEdges) => Math.max(0, ...peerEdges.map((edge) => edge.error_ratio ?? 0));
  const all = groups(edges, (edge) => edge.peer).sort(([, a], [, b]) => worst(b) - worst(a) || total(b).requests_per_s - total(a).requests_per_s);
  const shown = all.slice(0, FEW).sort(([a], [b]) => a.localeCompare(b)).map(([peer, peerEdges]) => [nameOf(peer), peerEdges]);
  if (all.length > FEW) shown.push([`${all.length - FEW} more`, all.slice(FEW).flatMap(([, peerEdges]) => peerEdges)]);
  return shown.map(([name, peerEdges]) => ({ name, ...total(peerEdges), links: groups(peerEdges, (edge) => edge.service).map(([service, some]) => ({ service, ...total(some) })) }));
}

const figures = ({ requests_per_s: perSecond, error_ratio: ratio }) =>
  [perSecond !== null && `${rate(perSecond)} req/s`, ratio !== null && `${percent(ratio)} errors`].filter(Boolean).join(" · ") || "not measured";

function picture({ services, callers, backends }, wide) {
  const width = Math.max(wide, 760);
  const columns = [side(callers, sourceName), services.map((row) => ({ ...row, name: row.service })), side(backends, (name) => name)];
  const height = Math.max(...columns.map((nodes) => nodes.length)) * (HEIGHT + GAP);
  columns.forEach((nodes, column) => nodes.forEach((node, index) => Object.assign(node, { x: (column * (width - NODE)) / 2, y: ((index + 0.5) * height) / nodes.length })));
  const middle = new Map(columns[1].map((node) => [node.name, node]));
  const links = [0, 2].flatMap((column) => columns[column].flatMap((node) => node.links.map((link) => ({ ...link, ends: column ? [middle.get(link.service), node] : [node, middle.get(link.service)] }))));
  const busiest = Math.max(1e-9, ...links.map((link) => link.requests_per_s ?? 0));
  const edge = (link) => {
    const [from, to] = link.ends;
    const half = (from.x + NODE + to.x) / 2;
    return svg("path", { class: errorTone(link.error_ratio), "stroke-width": 1.5 + 6 * Math.sqrt((link.requests_per_s ?? 0) / busiest), d: `M${from.x + NODE} ${from.y}C${half} ${from.y} ${half} ${to.y} ${to.x} ${to.y}` },
      svg("title", {}, `${from.name} → ${to.name}: ${figures(link)}`));
  };
  const box = (node) => svg(node.service ? "a" : "g", { href: node.service && `#/services/${node.service}` }, svg("title", {}, node.name),
    svg("rect", { class: ["down", "impaired"].includes(node.health) ? "bad" : errorTone(node.error_ratio), x: node.x, y: node.y - HEIGHT / 2, width: NODE, height: HEIGHT, rx: 8 }),
    svg("text", { x: node.x + 10, y: node.y - 3, "font-weight": 600 }, node.name.length > 21 ? `${node.name.slice(0, 9)}…${node.name.slice(-11)}` : node.name),
    svg("text", { class: "sub", x: node.x + 10, y: node.y + 14 }, figures(node)));
  // Failing edges are drawn last, so that no other edge hides them.
  return h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": "Service graph; the table below has the same figures" },
    svg("svg", { class: "graph", viewBox: `-2 0 ${width + 4} ${height}` }, links.sort((a, b) => a.error_ratio - b.error_ratio).map(edge), columns.flat().map(box)));
}

const legend = () =>
  h("p", { class: "legend" }, [["good", "under 1 % errors"], ["held", "1 to 5 %"], ["bad", "5 % or more, impaired or down"], ["idle", "errors not measured"]].map(([tone, text]) => h("span", {}, h("i", { class: tone }), text)));

export function view({ status, data, choice, choose, width }) {
  return [
    h("div", { class: "head" },
      h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Service graph"), h("p", { class: "quiet" }, "Sources on the left call services, and the clusters on the right serve them. The sources' rates are smoothed.")),
      h("label", {}, "Find a service or host", h("input", { type: "search", value: choice.text ?? "", oninput: (event) => choose({ text: event.target.value }) }))),
    h("section", { class: "card", "aria-label": "Graph" }, !data?.services.length ? h("p", { class: "quiet" }, data ? "No matching services." : "Loading…") : [
      legend(),
      data.services.every((row) => row.requests_per_s === null) && h("p", { class: "quiet" }, noSignals(status)),
      picture(data, width),
      data.matching > data.services.length && h("p", { class: "quiet" }, `Showing the ${data.services.length} worst or busiest of ${data.matching} services. Search to see others.`),
      h("details", {}, h("summary", {}, "Show as a table"), table("Requests served, most errors first", ["Service", "Cluster", "Requests/s", "Errors"],
        [...data.backends].sort((a, b) => b.error_ratio - a.error_ratio).slice(0, 200).map((edge) => [edge.service, edge.peer, rate(edge.requests_per_s), errors(edge.error_ratio)])))]),
  ];
}
