// SPDX-License-Identifier: Apache-2.0
// Decides whether the page shows the current state, and words the notice if it does not.
// Old data is never called live: only a recent response makes it so, and time alone takes that away.

import { h, prose } from "/dashboard/dom.js";
import { duration, moment, nodeName } from "/dashboard/words.js";

// The server sends an event at least every 5 s. A connection that is silent for longer may be dead without an error.
export const SILENT_MS = 9000;
// Data is refreshed every few seconds and cached for up to 5 s, so older data means trouble.
export const STALE_MS = 15000;
const MAX_ALTERNATIVES = 4;

// `isGrey`: nothing on the page is known to be current.
// `isFrozen`: the server responds, but its stored state is old. Its incidents and its own checks are still current.
// `isOverdue`: the view has no data, and waiting for it is no longer normal.
export function assess({ status, lookedAt, heardAt, fault }, { loaded, error, enteredAt }, now) {
  const isOlder = (time, limit) => Math.abs(now - time) > limit; // the clock can also be set back
  const stateAge = 1000 * (status?.state_age_s ?? 0);
  const fetchedAt = Math.min(lookedAt, loaded?.at ?? Infinity);
  const dataAt = Math.min(fetchedAt, loaded?.forecastAt ?? Infinity) - stateAge;
  const isOffline = Boolean(fault) || isOlder(heardAt, SILENT_MS);
  const isGrey = isOffline || isOlder(fetchedAt, STALE_MS) || Boolean(error && loaded);
  const isFrozen = status?.etcd_connected === false || stateAge > STALE_MS;
  const word = isOffline ? "offline" : isGrey || isFrozen || isOlder(dataAt, STALE_MS) ? "stale" : "live";
  const isOverdue = !loaded && (isOffline || Boolean(error) || isOlder(enteredAt, STALE_MS));
  return { word, dataAt, isOffline, isGrey, isFrozen, isOverdue };
}

const located = ({ name, site }) => (site && site !== name ? `${name} at site ${site}` : name);
const ownWitness = (status) => status.witnesses.find((witness) => witness.name === status.name);
export const serverName = (status) => (status.standalone ? nodeName(status) : located(ownWitness(status) ?? status));

// Each `gtm up` node, manager and DNS node serves a dashboard. An agent's witness has its cluster's name, and serves none.
// Those that were already down come last, after those that share this server's site.
function alternatives(status) {
  if (status.standalone) return (status.nodes ?? []).slice(1).sort((a, b) => Boolean(a.error) - Boolean(b.error)).map(({ name }) => name);
  const siteOf = (name) => status.witnesses.find((witness) => witness.name === name)?.site ?? name;
  const lostSites = status.clusters.filter(({ liveness }) => liveness === "LOST").map(({ name }) => siteOf(name));
  const ownSite = ownWitness(status)?.site;
  const rank = ({ site, silent }) => (silent || lostSites.includes(site) ? 2 : Number(site === ownSite));
  return status.witnesses.filter(({ name }) => name !== status.name && !status.clusters.some((cluster) => cluster.name === name))
    .sort((a, b) => rank(a) - rank(b)).map(located);
}

function elsewhere(status) {
  const others = status ? alternatives(status).slice(0, MAX_ALTERNATIVES).join(" or ") : "";
  if (status?.standalone) return others ? `Open the dashboard of ${others}.` : "Check that `gtm up` is running.";
  return `Run \`gtm dashboard\` or \`gtm status\`, which use any reachable manager${others && `, or open the dashboard of ${others}`}.`;
}

const alert = (text) => h("p", { class: "alarm", role: "alert" }, prose(text));

// Without etcd, the server's message is the etcd client's error, which tells the user nothing more.
function failureText(error, status) {
  if (error.status === 503 && status?.etcd_connected === false) return "This view needs etcd, which is unreachable.";
  return error.status ? error.message : "A request for this view got no response.";
}

export function notices({ status, fault }, { name, error }, { dataAt, isOffline, isGrey, isFrozen }) {
  const origin = status ? `This page shows what ${serverName(status)} knew at ${moment(dataAt / 1000)}, which may no longer be true. ` : "";
  if (isOffline) return alert(`${fault?.status ? `The request to ${location.host} failed: ${fault.message}` : `No response from ${location.host}`}. ${origin}${elsewhere(status)}`);
  return [
    error && alert(failureText(error, status)),
    isGrey && status && alert(`${origin}Newer data has not arrived.`),
    isFrozen && h("p", { class: "alarm held" },
      `${serverName(status)} ${status.etcd_connected ? "cannot update its state" : "cannot reach etcd"}, so the health on this page is ${duration(status.state_age_s)} old. `,
      name !== "world" && [h("a", { href: "#/world" }, "See the current checks and the next step."), " "], prose(`Another site may know more. ${elsewhere(status)}`)),
  ];
}
