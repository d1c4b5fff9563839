// SPDX-License-Identifier: Apache-2.0
// The hosts' certificates that are missing or late, in the words of `gtm status`.

import { h } from "/dashboard/dom.js";
import { few, serviceLinks, tag } from "/dashboard/words.js";

// The server's sentences give their dates in UTC, and so does this.
const utc = (seconds) => new Date(seconds * 1000).toJSON()?.replace(/T(\d+:\d+).*/, " $1 UTC") ?? "an invalid date";

// The error comes from a CA, so backticks in it do not mark code.
const certificateItem = ({ cluster, host, service, summary, has_clients: hasClients, certificate: { error, next_attempt_s: next } }) =>
  h("div", { class: "certificate", "data-key": `${cluster} ${host}` },
    h("p", {}, summary, error && `: ${error}`, next > 0 && `; next attempt at ${utc(next)}`),
    service && h("p", { class: "quiet small" }, serviceLinks([service]), " ", hasClients ? tag("held", `DNS sends clients to ${cluster}`) : tag("idle", `DNS sends no clients to ${cluster}`)));

export const certificateList = (rows = [], isCurrent) =>
  rows.length > 0 && h("section", { class: "card", "aria-labelledby": "certificates" },
    h("h2", { id: "certificates" }, "Certificates", !isCurrent && " (last known)"),
    few(rows.map(certificateItem), "certificates"));
