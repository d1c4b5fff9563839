// SPDX-License-Identifier: Apache-2.0
// The list of services, with health, request rate, errors and latency. Any column sorts it.

import { h } from "/dashboard/dom.js";
import { HEALTH, NO_SIGNALS, errors, isDnsOnly, millis, rate, serviceHealth, table } from "/dashboard/words.js";

const MAX_ROWS = 100;
const HEALTH_COLUMNS = 3;
const WORST_FIRST = Object.keys(HEALTH);
const allEndpoints = (row) => row.total + (row.silent ?? 0); // an older manager has no `silent`
// Each column has a title, a sort key and a first direction. Missing values come last in both directions.
const COLUMNS = {
  service: ["Service", (row) => row.service, "ascending"],
  health: ["Health", (row) => WORST_FIRST.indexOf(row.health), "ascending"],
  endpoints: ["Healthy endpoints", (row) => (allEndpoints(row) ? row.healthy / allEndpoints(row) : null), "ascending"],
  rate: ["Requests/s", (row) => row.requests_per_s, "descending"],
  errors: ["Errors", (row) => row.error_ratio, "descending"],
  p50: ["p50", (row) => row.p50_ms, "descending"],
  p99: ["p99", (row) => row.p99_ms, "descending"],
};

export const load = async (api) => ({ list: await api.seldom("traffic") });

function sorted(rows, column, direction) {
  const [key, sign] = [COLUMNS[column][1], direction === "ascending" ? 1 : -1];
  return rows.map((row) => [key(row), row]).sort(([a], [b]) => (a === null) - (b === null) || sign * ((a > b) - (a < b))).map(([, row]) => row);
}

export function view({ status, data, choice, choose, stale }) {
  const { column = "health", direction = "ascending", text = "" } = choice;
  const all = data?.list ?? [];
  const wanted = text.trim().toLowerCase();
  const rows = sorted(all.filter((row) => [row.service, ...row.hosts, row.health, ...row.affected].join(" ").toLowerCase().includes(wanted)), column, direction);
  const head = ([name, [title, , first]]) => {
    const sort = () => choose({ column: name, direction: name !== column ? first : direction === "ascending" ? "descending" : "ascending" });
    return h("th", { scope: "col", "data-label": title, "aria-sort": name === column && direction },
      h("button", { type: "button", class: "plain", onclick: sort }, title, name === column && h("span", { "aria-hidden": "true" }, direction === "ascending" ? " ▲" : " ▼")));
  };
  const open = (event) => { event.preventDefault(); if (rows.length) location.hash = `#/services/${rows[0].service}`; };
  const dnsOnly = isDnsOnly(status);
  const columns = (cells) => (dnsOnly ? cells.slice(0, HEALTH_COLUMNS) : cells);
  const troubled = all.filter((row) => row.health !== "healthy").length;
  return [
    h("div", { class: "head" },
      h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Services"), h("p", { class: "quiet" }, data ? `${all.length - troubled} of ${all.length} services ${stale ? "were " : ""}healthy` : "Loading…")),
      h("form", { role: "search", onsubmit: open }, h("label", {}, "Find a service, host, cluster or health", h("input", { type: "search", value: text, oninput: (event) => choose({ text: event.target.value }) })))),
    data && h("section", { class: "card", "aria-label": "Services" },
      !dnsOnly && all.length > 0 && all.every((row) => row.requests_per_s === null) && h("p", { class: "quiet" }, NO_SIGNALS),
      rows.length ? table(dnsOnly ? "Health of each service" : "Current traffic of each service, in the clusters that report. Rates include retries.", columns(Object.entries(COLUMNS)).map(head), rows.slice(0, MAX_ROWS).map((row) => columns([
        h("a", { href: `#/services/${row.service}` }, row.service),
        [serviceHealth(row.health, status), row.affected.length > 0 && h("span", { class: "quiet small" }, ` in ${row.affected.slice(0, 3).join(", ")}${row.affected.length > 3 ? ` and ${row.affected.length - 3} more` : ""}`)],
        `${row.healthy} of ${allEndpoints(row)}${row.silent ? `, ${row.silent} not reporting` : ""}`, rate(row.requests_per_s), errors(row.error_ratio), millis(row.p50_ms), millis(row.p99_ms)])))
        : h("p", { class: "quiet" }, all.length ? "No matching services." : "No services are defined yet."),
      rows.length > MAX_ROWS && h("p", { class: "quiet" }, `Showing the first ${MAX_ROWS} of ${rows.length} services. Sort or search to see others.`)),
  ];
}
