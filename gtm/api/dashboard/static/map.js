// SPDX-License-Identifier: Apache-2.0
// The map page: where each client locality goes for one service, and where one address goes and why.

import { atlas } from "/dashboard/atlas.js";
import { h, prose } from "/dashboard/dom.js";
import { explanation } from "/dashboard/explanation.js";
import { localityName } from "/dashboard/sources.js";
import { colour, few, sourceName, tag } from "/dashboard/words.js";

const TONES = { down: "bad", "out of rotation": "idle", passive: "idle", "in rotation": "good" };
const MAX_LISTED = 4;

export async function load(api, [namespace, name], choice) {
  const all = await api.seldom("traffic");
  const names = all.filter((row) => row.hosts.length).map((row) => row.service).sort();
  const chosen = name ? `${namespace}/${name}` : names[0];
  const summary = all.find((row) => row.service === chosen);
  if (!summary) return { names, chosen };
  const [map, found] = await Promise.all([api.get(`services/${chosen}/map`), choice.lookup && lookUp(api, chosen, choice.lookup)]);
  return { names: names.includes(chosen) ? names : [chosen, ...names], chosen, summary, map, found };
}

// The answer is refreshed with the map. Bad input stays bad, so it is sent only once.
async function lookUp(api, service, lookup) {
  if (lookup.error) return { lookup };
  try {
    const answer = await api.get(`services/${service}/answer?address=${encodeURIComponent(lookup.address)}`);
    // Just after a change of the client map, DNS may still use a locality that the plan no longer has.
    const lines = await api.get(`services/${service}/explain?from=${encodeURIComponent(answer.source)}`).catch((error) => (error.status === 404 ? [] : Promise.reject(error)));
    return { lookup, answer, lines: [...lines.filter((line) => line.source), ...lines.filter((line) => !line.source)] };
  } catch (error) {
    if (error.status !== 400) throw error;
    lookup.error = error.message.replace(/^address: /, "");
    return { lookup };
  }
}

export function view({ status, data, choice, choose, width }) {
  const select = (event) => { location.hash = `#/map/${event.target.value}`; };
  const head = h("div", { class: "head" },
    h("div", { class: "lead" }, h("h1", { tabindex: "-1" }, "Where clients go"),
      data?.summary && h("p", { class: "quiet" }, h("a", { href: `#/services/${data.chosen}` }, data.chosen), ` · ${data.summary.hosts.join(", ") || "no hosts in DNS"}`)),
    data?.names.length > (data?.map ? 1 : 0) && h("label", {}, "Service", h("select", { onchange: select }, !data.map && h("option", { value: "" }, "Choose…"),
      data.names.map((name) => h("option", { value: name, selected: name === data.chosen }, name)))));
  if (!data?.map) return [head, h("p", { class: "quiet" }, !data ? "Loading…" : data.chosen ? "This service does not exist." : "No service has a host in DNS yet.")];
  const clusters = status.clusters.map((cluster) => cluster.name);
  const sites = data.map.sites.map((site) => ({ ...site, tone: site.state === "in rotation" ? colour(clusters, site.cluster) : TONES[site.state] }));
  const found = data.found?.lookup === choice.lookup ? data.found : null;
  return [head, mapCard(sites, data.map.clients, found?.answer?.source, status, width), lookupCard(data.chosen, found, choice, choose)];
}

function mapCard(sites, clients, chosen, status, width) {
  const unplaced = sites.filter((site) => !site.coordinates).map((site) => site.cluster);
  const unserved = clients.filter((client) => !Object.values(client.targets).some(Boolean)).map((client) => localityName(client.source));
  const hidden = [...unplaced, ...clients.filter((client) => !client.coordinates).map((client) => sourceName(client.source))];
  const isEmpty = hidden.length === sites.length + clients.length;
  // A long list shows only its first sites, so those that are down must be among them.
  const listed = [...sites].sort((a, b) => (b.state === "down") - (a.state === "down"));
  return h("section", { class: "card", "aria-label": "Map" },
    !status.etcd_connected && h("p", { class: "old" }, "This is the last known plan."),
    isEmpty ? h("p", { class: "quiet" }, prose("There is no map, because no site or client locality has coordinates. Set `coordinates` in the Cluster and ClientMap resources.")) : [
      atlas(sites, clients, chosen, width),
      h("div", { class: "head quiet small" }, h("p", {}, "Each dot is a client locality, and its line leads to the site in the plan.", hidden.length > 0 && ` Not drawn, for lack of coordinates: ${hidden.join(", ")}.`), h("p", {}, "Made with Natural Earth"))],
    unserved.length > 0 && h("p", { class: "alarm" }, `No site serves these client localities: ${unserved.join(", ")}.`),
    few(listed.map((site) => siteCard(site, clients)), "sites", "sites"));
}

function siteCard({ cluster, state, tone, reason, healthy, total }, clients) {
  const served = clients.filter((client) => client.targets[cluster] > 0).map(({ source, targets }) =>
    `${source === "clients:default" ? "default clients" : localityName(source)}${targets[cluster] < 100 ? ` (${targets[cluster]} %)` : ""}`);
  return h("article", { class: `ink-${tone}`, "data-key": cluster },
    h("div", { class: "head" }, h("h2", {}, cluster), tag(state === "in rotation" && total && !healthy ? "held" : TONES[state], state)),
    h("p", { class: "small" }, reason || `${healthy} of ${total} endpoints healthy`),
    served.length > MAX_LISTED ? h("details", {}, h("summary", {}, `Serves ${served.length} client localities`), h("p", { class: "quiet small" }, served.join(", ")))
      : h("p", { class: "quiet small" }, `Serves ${served.join(", ") || "no clients"}`));
}

function lookupCard(service, found, choice, choose) {
  const error = choice.lookup?.error;
  const submit = (event) => { event.preventDefault(); choose({ lookup: { address: new FormData(event.target).get("address").trim() } }); };
  return h("section", { class: "card", "aria-labelledby": "lookup" }, h("h2", { id: "lookup" }, "Where does this address go, and why?"),
    h("form", { class: "choices", onsubmit: submit },
      h("label", {}, "Client's IPv4 or IPv6 address", h("input", { name: "address", value: choice.lookup?.address, required: true, size: 24, maxlength: 100, placeholder: "198.51.100.7", autocomplete: "off",
        autocapitalize: "off", spellcheck: "false", "aria-invalid": error && "true", "aria-describedby": error && "found" })),
      h("button", { class: "main" }, "Look up")),
    h("div", { id: "found", class: "rows", role: "status" }, error ? h("p", { class: "alarm" }, error) : found?.answer ? result(found.answer) : choice.lookup && h("p", { class: "quiet" }, "Looking up…")),
    found?.lines?.length > 0 && explanation(found.lines, service));
}

function result({ address, source, rule, host, is_served: isServed, answers, notes }) {
  const records = ({ rcode, records: values, varies, ttl_s: ttl }) => (!values.length ? (rcode === "NOERROR" ? "no records" : rcode)
    : [values.map((value) => [h("code", {}, value), " "]), h("span", { class: "quiet small" }, `TTL ${ttl} s${varies ? ", varies between responses" : ""}`)]);
  return [
    h("p", {}, h("strong", {}, `${address} is in client locality ${localityName(source)}`), `: ${rule}.`),
    answers.length > 0 && h("dl", { class: "facts" }, answers.map((answer) =>
      h("div", { "data-type": answer.type }, h("dt", {}, `${isServed ? "" : "Planned: "}${host} ${answer.type}`), h("dd", {}, records(answer))))),
    notes.map((note) => h("p", { class: "alarm idle" }, prose(note))),
  ];
}
