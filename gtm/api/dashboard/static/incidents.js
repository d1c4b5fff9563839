// SPDX-License-Identifier: Apache-2.0
// Incidents and planned activity, as the manager reports them. The page derives no alerts of its own.

import { h, prose } from "/dashboard/dom.js";
import { duration, moment, serviceLinks, table, tag } from "/dashboard/words.js";

const EXPANDED = 6;
const TONES = { critical: "bad", warning: "held" };

export const headline = ({ length }) => (length ? `${length} active ${length === 1 ? "incident" : "incidents"}` : "No active incidents");

const since = ({ started_s: at }, now) =>
  at !== null && h("span", { class: "small since" }, `since ${moment(at)} (${duration(now - at)})`);

function incidentItem(incident, now) {
  const tone = TONES[incident.severity];
  const facts = [["Effect", incident.effect], ["What gtm did", incident.reaction], ["What to do", incident.next_step]];
  return h("li", { class: `alarm incident ${tone}`, "data-key": incident.id, "data-incident": incident.id, "data-severity": incident.severity },
    h("div", { class: "head" }, h("h2", {}, tag(tone, incident.severity), " ", prose(incident.summary)), since(incident, now)),
    h("dl", {}, facts.filter(([, text]) => text).map(([name, text]) => [h("dt", {}, name), h("dd", {}, prose(text))]),
      incident.services.length > 0 && [h("dt", {}, "Services"), h("dd", {}, serviceLinks(incident.services))]));
}

export const incidentList = (incidents, now) =>
  incidents.length > 0 && h("section", { class: "alarms", "aria-label": "Incidents" },
    h("ul", { class: "alarms" }, incidents.slice(0, EXPANDED).map((incident) => incidentItem(incident, now))),
    incidents.length > EXPANDED && h("details", {}, h("summary", {}, `${incidents.length - EXPANDED} more`), h("ul", { class: "alarms" }, incidents.slice(EXPANDED).map((incident) => incidentItem(incident, now)))));

export const singleActiveTable = (groups = []) =>
  groups.length > 0 && h("section", { class: "card", "aria-labelledby": "single-active" }, h("h2", { id: "single-active" }, "Active cluster"),
    table("Single-active services", ["Services", "Mode", "Active cluster", "State"],
      groups.map((group) => [serviceLinks(group.services), group.mode, group.active || "none", tag(group.state === "open" ? "good" : "held", group.state)])));

const activityItem = (activity, now) =>
  h("li", { class: "alarm idle head", "data-activity": activity.kind }, h("p", {}, prose(activity.summary)), since(activity, now));

export const activityList = (activities, now) =>
  activities.length > 0 && h("section", { class: "alarms", "aria-labelledby": "activity" }, h("h2", { id: "activity" }, "Planned activity"),
    h("ul", { class: "alarms" }, activities.slice(0, EXPANDED).map((activity) => activityItem(activity, now))),
    activities.length > EXPANDED && h("details", {}, h("summary", {}, `${activities.length - EXPANDED} more`), h("ul", { class: "alarms" }, activities.slice(EXPANDED).map((activity) => activityItem(activity, now)))));
