// SPDX-License-Identifier: Apache-2.0
// The gateways page: each gateway's sync state and NACKs.

import { h } from "/dashboard/dom.js";
import { duration, isDnsOnly, table, tag } from "/dashboard/words.js";

const STATES = { NACK: ["bad", "config rejected"], DISCONNECTED: ["bad", "disconnected"], UNKNOWN: ["held", "unknown"], PENDING: ["held", "pending"], SYNCED: ["good", "synced"] };
const ORDER = Object.keys(STATES);

// Show a prefix that is long enough to compare. The full value stays available.
const digest = (text) => h("code", { title: text }, text.slice(0, 8) || "none");

export function view({ status, choice, choose, stale, now }) {
  const rows = [...status.gateways].sort((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state));
  const behind = rows.filter((row) => row.state !== "SYNCED");
  const shown = choice.behind ? behind : rows;
  const refused = rows.filter((row) => row.nacks.length);
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, stale && rows.length ? "The gateways' current state is unknown" : rows.length ? (behind.length ? `${behind.length} of ${rows.length} gateways are not synced` : `All ${rows.length} gateways are synced`) : isDnsOnly(status) ? "There are no gateways" : "No gateway has reported yet"),
      h("p", { class: "quiet" }, isDnsOnly(status) ? "gtm steers clients by DNS alone here." : "The configuration that each Envoy has acknowledged, compared with the desired configuration from its agent.")),
    refused.map((row) => h("section", { class: "card", "data-key": `${row.cluster} ${row.gateway}`, "aria-label": `Rejected by ${row.gateway} in ${row.cluster}` },
      h("div", { class: "head" }, h("h2", {}, `${row.gateway} in ${row.cluster} rejected its configuration`), tag("bad", "serving the last known good configuration")),
      row.nacks.map((nack) => h("div", { class: "alarm" }, h("strong", {}, nack.type), ": ", nack.message, nack.documents.length > 0 && h("p", {}, "Caused by ", nack.documents.map((name) => [h("code", {}, name), " "])))))),
    rows.length > 0 && h("section", { class: "card", "aria-label": "Gateways" },
      h("div", { class: "choices" }, h("button", { type: "button", "aria-pressed": String(Boolean(choice.behind)), onclick: () => choose({ behind: !choice.behind }) }, "Show only unsynced gateways")),
      table("Gateways by state", ["Gateway", "Cluster", "State", "Since", "Applied", "Desired"], shown.slice(0, 500).map((row) => [row.gateway, row.cluster, tag(...STATES[row.state]),
        row.since_s ? duration(now - row.since_s) : "", digest(row.applied), digest(row.wanted)]))),
  ];
}
