// SPDX-License-Identifier: Apache-2.0
// The timeline of failovers, rollouts, drains and other changes, as a list and as marks for charts.

import { h, prose } from "/dashboard/dom.js";
import { moment, serviceLinks } from "/dashboard/words.js";

const MAX_WAIT_MS = 1000;

// The timeline is read from etcd, and pages must load without etcd. A slow response is therefore used by a later
// refresh. The result is null before the first response, and after an error.
export async function loadEvents(api, query) {
  const path = `timeline?${new URLSearchParams(query)}`;
  if (api.kept.timeline?.path !== path) api.kept.timeline = { path, events: null, request: null };
  const { timeline } = api.kept;
  timeline.request ??= api.get(path).then(({ events }) => events, () => null).then((events) => Object.assign(timeline, { events, request: null }));
  await Promise.race([timeline.request, new Promise((resolve) => setTimeout(resolve, MAX_WAIT_MS))]);
  return timeline.events;
}

const time = (at) => h("time", { datetime: new Date(at * 1000).toISOString() }, moment(at));

const eventItem = (event) =>
  h("li", { "data-key": event.id, "data-event": event.id }, time(event.started_s),
    h("p", {}, h("span", { class: "tag" }, event.kind), " ", prose(event.summary)),
    event.services.length > 0 && h("p", { class: "small" }, serviceLinks(event.services)),
    event.steps.length > 1 && h("details", {}, h("summary", {}, `${event.steps.length} steps, the last at ${moment(event.updated_s)}`),
      h("ol", { class: "steps" }, event.steps.map((step) => h("li", {}, h("b", {}, moment(step.at_s)), prose(step.text))))));

// Events after the first `expanded` are shown on demand.
export function eventList(events, expanded = Infinity) {
  if (!events?.length) return h("p", { class: "quiet" }, events ? "No changes are recorded." : "Waiting for the timeline…");
  const list = (listedEvents) => h("ol", { class: "log" }, listedEvents.map(eventItem));
  return [list(events.slice(0, expanded)),
    events.length > expanded && h("details", {}, h("summary", {}, `${events.length - expanded} older`), list(events.slice(expanded)))];
}

// An event gets a labelled mark at its start, and a plain one at its latest step.
export const marksOf = (events) =>
  (events ?? []).flatMap(({ kind, started_s: start, updated_s: end }) => [{ at: start, label: kind }, ...(end > start ? [{ at: end, label: "" }] : [])]);
