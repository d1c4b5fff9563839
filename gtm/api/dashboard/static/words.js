// SPDX-License-Identifier: Apache-2.0
// Formatting of states, numbers and times, shared by all pages.

import { h } from "/dashboard/dom.js";

export const number = (value) =>
  value >= 10000 ? `${Math.round(value / 1000)}k` : value >= 100 ? String(Math.round(value)) : String(Math.round(value * 10) / 10);

export function duration(seconds) {
  const s = Math.max(0, Math.round(seconds));
  if (s < 90) return `${s} s`;
  if (s < 5400) return `${Math.round(s / 60)} min`;
  return s < 172800 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86400)} days`;
}

export const rate = (value) => (value === null ? "–" : number(value));
export const percent = (ratio) => (ratio === null ? "–" : ratio > 0 && ratio < 0.001 ? "< 0.1 %" : `${number(100 * ratio)} %`);
export const failureRate = (checks) => `about ${checks.percent} % of recent checks failed${checks.reason ? ` (${checks.reason})` : ""}`;
export const millis = (ms) => (ms === null ? "–" : ms >= 1000 ? `${number(ms / 1000)} s` : `${number(ms)} ms`);
export const errorTone = (ratio) => (ratio === null ? "idle" : ratio >= 0.05 ? "bad" : ratio >= 0.01 ? "held" : "good");

export const clock = (seconds) => new Date(seconds * 1000).toLocaleTimeString([], { hour12: false });

// A time of day, with the date unless it is today.
export function moment(seconds) {
  const date = new Date(seconds * 1000);
  return date.toDateString() === new Date().toDateString() ? clock(seconds) : `${date.toLocaleDateString([], { month: "short", day: "numeric" })} ${clock(seconds)}`;
}

// A cluster's numbers are old if its agent is silent or etcd is unreachable.
// Show them in grey, with their age, and leave them out of totals.
export const isSilent = (cluster) => cluster.stale || ["STALE", "LOST"].includes(cluster.liveness);
export const age = ({ data_age_s: seconds }) => (seconds === null ? "age unknown" : `${duration(seconds)} old`);
export const ageNote = (cluster) => h("span", { class: "old small" }, `last report, ${age(cluster)}`);

// Return [key, items] pairs, in order of first appearance.
export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (groups.has(key)) groups.get(key).push(item); else groups.set(key, [item]);
  }
  return [...groups];
}

// Return [site, clusters] pairs, by name. A cluster that names no site is a site of its own.
export const sitesOf = (clusters) => groupBy(clusters, (cluster) => cluster.site ?? cluster.name).sort(([a], [b]) => a.localeCompare(b));

// Whether these clusters have only targets. gtm then steers by DNS alone, and sees no requests.
export const isDnsOnly = (status, clusters = status.clusters) => Boolean(status.standalone) || (clusters.length > 0 && clusters.every((cluster) => !cluster.has_agent));

// Shorten in the middle, because names often differ only at one end.
export const shorten = (text, most) => (text.length > most ? `${text.slice(0, Math.floor((most - 1) / 2))}…${text.slice(-Math.ceil((most - 1) / 2))}` : text);

const LINKED = 5;
export const serviceLinks = (names) => [
  names.slice(0, LINKED).map((name, index) => [index > 0 && ", ", h("a", { href: `#/services/${name}` }, name)]),
  names.length > LINKED && ` and ${names.length - LINKED} more`];

export const sourceName = (source) => {
  const [kind, ...rest] = source.split(":");
  const name = rest.join(":");
  if (kind === "group") return `${name.split(",").length} client localities`;
  if (kind === "clients") return name === "default" ? "clients" : name === "unlocated" ? "unlocated clients" : `clients in ${name}`;
  return `services in ${name}`;
};

const MARKS = { good: "✓", held: "◐", bad: "✕", idle: "–" };
export const tag = (tone, text) => h("span", { class: `tag ${tone}` }, h("span", { "aria-hidden": "true" }, MARKS[tone]), text);

export const errors = (ratio) => (["bad", "held"].includes(errorTone(ratio)) ? tag(errorTone(ratio), percent(ratio)) : percent(ratio));
export const HEALTH = { down: "bad", impaired: "bad", failing: "bad", recovering: "held", degraded: "held", healthy: "good" };
export const NO_SIGNALS = "No agent reports request rates, errors or latency for this selection.";

export const serviceHealth = (health, status) => (status.etcd_connected ? tag(HEALTH[health], health) : tag("idle", `was ${health}`));

// The server's verdict on a cluster, as a color tone, a label and a sentence.
const LEVELS = { ok: "good", warning: "held", critical: "bad", neutral: "idle" };
export const standing = ({ health }) => ({ tone: LEVELS[health.level], word: health.label, text: health.summary });

// Orange and pink come last, because on the map they could be taken for the red of a dead site.
const COLOURS = ["c0", "c3", "c1", "c7", "c6", "c4", "c2", "c5"];
export const colour = (clusters, name) => COLOURS[Math.max(0, clusters.indexOf(name)) % COLOURS.length];

export const peerErrors = (response) => (response?.peers ?? []).filter(({ error }) => error).map(({ peer, error }) => `peer ${peer} ${error}`);
export const missedPeers = (response) => peerErrors(response)
  .map((text) => `This node made the change, but ${text}. Nothing is queued, so fix the cause and repeat the change with the CLI.`).join(" ");

// All `gtm up` nodes have the same `name` by default.
export const nodeName = (status) => status.nodes?.[0]?.name ?? status.name;

const splitParts = (shares) => Object.entries(shares).filter(([, value]) => value > 0).sort(([a], [b]) => a.localeCompare(b));
export const splitText = (shares) => splitParts(shares).map(([name, value]) => `${name} ${Math.round(value)} %`).join(", ") || "no traffic";

// A stacked bar of shares by cluster. Its label repeats the values for screen readers.
export function mix(clusters, shares, { thin = false, label = "" } = {}) {
  const [parts, description] = [splitParts(shares), splitText(shares)];
  return h("div", { class: `mix${thin ? " thin" : parts.length <= 4 ? " roomy" : ""}`, role: "img", "aria-label": `${label}${description}`, title: description },
    parts.map(([name, value]) => h("span", { class: colour(clusters, name), style: { "flex-grow": value } }, thin ? "" : `${name} ${Math.round(value)} %`)));
}

// Show the first items of a long list, and the rest on demand.
export const FEW = 14;
export const few = (items, what, form = "rows") =>
  h("div", { class: form }, items.length > FEW ? items.slice(0, FEW) : items,
    items.length > FEW && h("details", {}, h("summary", {}, `${items.length - FEW} more ${what}`), h("div", { class: form }, items.slice(FEW))));

// On a phone, a table with many columns stacks each row's cells under their headings.
const MAX_PHONE_COLUMNS = 3;
const headText = (head) => (head.nodeName === "TH" ? head.dataset.label : head.textContent ?? head);

// A row keeps its elements when the rows move, so that a click cannot land on another row's link.
// Its name alone is no key, because many services can share an address.
function tableRow(cells, heads) {
  const row = h("tr", {}, cells.map((cell, index) => (index ? h("td", { "data-label": headText(heads[index]) }, cell) : h("th", { scope: "row" }, cell))));
  row.dataset.key = [row.firstChild.firstChild?.textContent, ...[...row.querySelectorAll("a")].map((link) => link.hash)].join(" ");
  return row;
}

export const table = (caption, heads, rows) =>
  h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": caption },
    h("table", { class: heads.length > MAX_PHONE_COLUMNS && "stacks" }, h("caption", {}, caption),
      h("thead", {}, h("tr", {}, heads.map((head) => (head.nodeName === "TH" ? head : h("th", { scope: "col" }, head))))),
      h("tbody", {}, rows.map((row) => tableRow(row, heads)))));
