// SPDX-License-Identifier: Apache-2.0
// The Decisions page: the timeline, and the log of every single weight change.

import { h } from "/dashboard/dom.js";
import { eventList, loadEvents } from "/dashboard/timeline.js";
import { clock, sourceName } from "/dashboard/words.js";

const MORE = 50;
const EVENTS = 20;
const MAX_EVENTS = 500;
const KINDS = { shares: "Traffic split", health: "Health", intent: "Overrides" };

export const load = async (api, _path, choice) => ({ events: await loadEvents(api, { limit: choice.events ?? EVENTS }) });

function entryLine(entry) {
  const names = [...new Set([...Object.keys(entry.before), ...Object.keys(entry.after)])].sort();
  const isService = entry.subject.includes("/");
  return h("li", { "data-key": entry.id },
    h("time", { datetime: new Date(entry.at_s * 1000).toISOString() }, clock(entry.at_s)),
    h("p", {}, isService ? h("a", { href: `#/services/${entry.subject}` }, h("strong", {}, entry.subject)) : h("strong", {}, entry.subject),
      entry.sources.length > 0 && h("span", { class: "quiet" }, ` for ${entry.sources.length > 3 ? `${entry.sources.length} sources` : entry.sources.map(sourceName).join(", ")}`)),
    h("p", { class: "moves number" }, names.map((name) => move(entry, name))),
    h("p", { class: "quiet small" }, [entry.reason, `revision ${entry.position}`].filter(Boolean).join(" · ")));
}

function move({ kind, before, after }, name) {
  if (kind !== "shares") {
    const now = after[name];
    const [was, is] = [before[name] ?? "", now ?? (kind === "intent" ? "no override" : "removed")];
    return h("span", {}, `${name}: `, was && h("span", { class: "quiet" }, `${was} → `), h("strong", {}, is));
  }
  const [was, is] = [before[name] ?? 0, after[name] ?? 0];
  return h("span", {}, `${name} ${was} → `, h("strong", {}, `${is} % ${is > was ? "▲" : is < was ? "▼" : ""}`));
}

export function view({ data, entries, choice, choose, ready, stale }) {
  const kind = choice.kind ?? "";
  const text = (choice.text ?? "").toLowerCase();
  const matches = entries.filter((entry) => (!kind || entry.kind === kind) && (!text || JSON.stringify(entry).toLowerCase().includes(text)));
  const shown = choice.shown ?? MORE;
  const limit = choice.events ?? EVENTS;
  return [
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "What changed"), h("p", { class: "quiet" }, "Failovers, returns, rollouts, drains, applies and drills, newest first.")),
    h("section", { class: "card", "aria-label": "Timeline" }, eventList(data?.events),
      data?.events?.length === limit && limit < MAX_EVENTS && h("button", { type: "button", onclick: () => choose({ events: Math.min(MAX_EVENTS, 5 * limit) }) }, "Show older changes")),
    h("section", { class: "card", "aria-labelledby": "decisions" }, h("h2", { id: "decisions" }, "Decision log"),
      h("p", { class: "quiet small" }, "Weight, health and override changes since this manager started, one by one."),
      h("div", { class: "choices" },
        ["", ...Object.keys(KINDS)].map((kindName) => h("button", { type: "button", "aria-pressed": String(kind === kindName), onclick: () => choose({ kind: kindName }) }, KINDS[kindName] ?? "All")),
        h("label", {}, h("span", { class: "spoken" }, "Filter entries"), h("input", { type: "search", value: choice.text ?? "", placeholder: "service, cluster, reason", oninput: (event) => choose({ text: event.target.value }) }))),
      matches.length ? h("ol", { class: "log" }, matches.slice(0, shown).map(entryLine)) : h("p", { class: "quiet" }, ready ? (entries.length ? "No entries match." : "Nothing has changed since this manager started.") : stale ? "The log is unavailable." : "Loading…"),
      matches.length > shown && h("button", { type: "button", onclick: () => choose({ shown: shown + MORE }) }, `Show older entries (${matches.length - shown})`)),
  ];
}
