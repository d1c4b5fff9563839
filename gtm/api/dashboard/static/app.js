// SPDX-License-Identifier: Apache-2.0
// The page shell: view routing and live updates.

import * as api from "/dashboard/api.js";
import { h, render } from "/dashboard/dom.js";
import * as checks from "/dashboard/checks.js";
import * as decisions from "/dashboard/decisions.js";
import * as dns from "/dashboard/dns.js";
import * as drain from "/dashboard/drain.js";
import * as drills from "/dashboard/drills.js";
import * as gateways from "/dashboard/gateways.js";
import * as graph from "/dashboard/graph.js";
import { headline } from "/dashboard/incidents.js";
import * as login from "/dashboard/login.js";
import * as map from "/dashboard/map.js";
import * as recovery from "/dashboard/recovery.js";
import * as rollouts from "/dashboard/rollouts.js";
import * as services from "/dashboard/services.js";
import { NotFound, enter } from "/dashboard/visit.js";
import { clock, duration, isDnsOnly, missedPeers, nodeName } from "/dashboard/words.js";
import * as whatif from "/dashboard/whatif.js";
import * as world from "/dashboard/world.js";

// Each view has a title, a module, and the numbers of path segments that may follow its name.
const VIEWS = {
  world: ["Overview", world],
  services: ["Services", services, [0, 2]],
  map: ["Map", map, [0, 2]],
  graph: ["Graph", graph],
  checks: ["Checks", checks],
  dns: ["DNS", dns],
  gateways: ["Gateways", gateways],
  decisions: ["Decisions", decisions],
  whatif: ["What if", whatif],
  drain: ["Drain", drain, [0, 1]],
  rollouts: ["Rollouts", rollouts, [0, 1, 2]],
  drills: ["Drills", drills, [0, 1]],
  recovery: ["Recovery", recovery],
};
const MAX_ENTRIES = 500;
const NOT_MORE_OFTEN_MS = 700;
const POLL_MS = 2000;
// The manager sends an event at least every 5 s. A stream that is silent for longer may be dead without an error.
const SILENT_MS = 9000;
const DEAD_MS = 30000;
// Data is refreshed every few seconds and cached for up to 5 s, so older data means trouble.
const STALE_S = 15;
const away = () => `This manager is unreachable. Showing data from ${clock(dataTime() / 1000)}.`;

const { user } = login;
// What all views share. Each view's own state is in `visit`, which is null while nobody is logged in.
const state = { status: null, ready: false, entries: [], live: false, fault: "", looked: Date.now() };
let visit = null;
// The time of the oldest data on the page. A manager that has lost etcd serves a state that is itself old.
const dataTime = () => Math.min(state.looked, visit.loaded?.at ?? Infinity) - 1000 * (state.status?.state_age_s ?? 0);
const mayAct = () => user.session.role !== "viewer";
const isOffered = (view) => (view === "drain" ? mayAct() : view !== "gateways" || !state.status || !isDnsOnly(state.status));
const $ = (id) => document.getElementById(id);
let stop = () => {};
let lastEventAt = 0;
let nextPoll = 0;
let current = null; // the navigation link of the current view

const notFound = (text) => [h("h1", { tabindex: "-1" }, "Not found"), h("p", {}, text, " ", h("a", { href: "#/world" }, "Go to the Overview."))];
const NO_VIEW = ["Not found", { view: () => notFound("The dashboard has no page at this address.") }];

function viewOf({ name, path }) {
  const [title, module, lengths = [0]] = Object.hasOwn(VIEWS, name) ? VIEWS[name] : NO_VIEW;
  return lengths.includes(path.length) ? [title, module] : NO_VIEW;
}

// The functions that a view gets. They do nothing once their visit has ended.
function controls(own) {
  const choose = (changes) => {
    if (own !== visit) return;
    own.choice = { ...own.choice, ...changes };
    draw();
    refresh("text" in changes); // while the user types, the refresh can wait for the request in flight
  };
  // Send one action at a time. The API validates it, and the view shows the error message. The result is the response, or null.
  const act = async (path, body, send = "post") => {
    if (own !== visit || own.busy) return null;
    own.busy = true;
    draw();
    const [response, refused] = await api[send](path, body).then((value) => [value, missedPeers(value)], (error) => [null, error.message]);
    own.busy = false;
    api.forget();
    choose({ refused });
    return own === visit ? response : null;
  };
  return { choose, act };
}

function draw() {
  if (!visit) return;
  const { name, path, key, choice, kept, busy, loaded, error } = visit;
  const focused = document.activeElement;
  const [title, { view }] = viewOf(visit);
  render($("header"), frame(name));
  const link = $("header").querySelector("[aria-current]");
  if (link !== current) link?.scrollIntoView({ block: "nearest", inline: "center" });
  current = link;
  if (state.status) {
    const width = Math.min(1170, Math.max(300, $("main").clientWidth - 58));
    const { status, entries, ready } = state;
    render($("main"), h("div", { class: "alarms" }, state.fault !== "" && h("p", { class: "alarm", role: "alert" }, state.fault),
      !status.etcd_connected && name !== "world" && h("p", { class: "alarm held" }, `etcd is unreachable, so the health on this page is ${duration(status.state_age_s)} old. `, h("a", { href: "#/world" }, "See the current checks and the next step."))),
      // The key replaces the elements of an earlier visit, and with them all text that the user typed.
      h("div", { class: "view", "data-key": key }, [error instanceof NotFound ? notFound(error.message)
        : view({ status, entries, ready, path, data: loaded?.data, choice, kept, busy, ...controls(visit), mayAct: mayAct(), width, stale: Boolean(state.fault) || Date.now() - dataTime() > 1000 * STALE_S })].flat(Infinity).filter(Boolean)));
    // If rendering removed the focused element, move the focus to the heading, which describes the new content.
    if (!focused.isConnected) $("main").querySelector("h1")?.focus({ preventScroll: true });
    const count = status.incidents.length;
    document.title = `${count ? `(${count}) ` : ""}${title} · ${status.nodes ? `${nodeName(status)} · ` : ""}gtm`;
    say(`${headline(status.incidents)}. ${status.incidents[0]?.summary ?? ""}`);
    render($("footer"), h("p", {}, `${nodeName(status)} ${status.version} · revision ${status.position} · plan ${status.digests.plan || "none yet"}`));
  }
}

function freshness() {
  const seconds = (Date.now() - dataTime()) / 1000;
  const [tone, word] = !state.live ? ["off", "reconnecting"] : seconds > STALE_S || state.status?.etcd_connected === false ? ["stale", "stale"] : ["", "live"];
  return h("span", { class: `live number ${tone}` }, word, state.status && ` · ${duration(seconds)} old`);
}

const frame = (selected) =>
  h("div", { class: "bar" }, h("a", { class: "brand", href: "#/world" }, h("img", { src: "/dashboard/icon.svg", alt: "" }), "gtm"),
    h("nav", { "aria-label": "Views" }, h("ul", {}, Object.entries(VIEWS).filter(([name]) => isOffered(name)).map(([name, [title]]) => h("li", {}, h("a", { href: `#/${name}`, "aria-current": name === selected && "page" }, title))))),
    h("div", { class: "who" }, freshness(), h("span", {}, user.session.name),
      user.token && h("button", { class: "plain", type: "button", onclick: login.logOut }, "Log out")));

// Announce the text to screen readers, but only when it changes.
function say(text) {
  if ($("spoken").textContent !== text) $("spoken").textContent = text;
}

let running = null;
let again = false;
let latestRequestId = 0;
// Send one rate-limited request at a time, and merge calls made meanwhile into one follow-up. With `patient` false,
// the request is sent at once and the earlier response is discarded.
function refresh(patient = true) {
  if (!visit) return null;
  if (running && patient) { again = true; return running; }
  const requestId = ++latestRequestId;
  running = loadView(requestId).finally(() => setTimeout(() => {
    if (requestId !== latestRequestId) return;
    running = null;
    if (again) { again = false; refresh(); }
  }, NOT_MORE_OFTEN_MS));
  return running;
}

async function look(reader = api.reader(visit)) {
  const looked = Date.now();
  const status = await reader.status();
  if (visit && looked >= state.looked) Object.assign(state, { status, looked });
  draw();
}

async function loadView(requestId) {
  const own = visit;
  const [{ load }, reader] = [viewOf(own)[1], api.reader(own)];
  const isOutdated = () => own !== visit || requestId !== latestRequestId;
  const began = Date.now();
  try {
    const [data] = await Promise.all([load?.(reader, own.path, own.choice, draw), look(reader)]);
    if (isOutdated()) return null;
    state.fault = "";
    Object.assign(own, { loaded: { data, at: reader.oldest }, error: null });
  } catch (error) {
    if (isOutdated()) return null;
    if (error.status === 401) return login.expire();
    own.error = error;
    state.fault = error instanceof NotFound ? "" : error.status ? error.message : away();
  }
  nextPoll = Date.now() + Math.max(POLL_MS, 4 * (Date.now() - began)); // a slow manager is asked less often
  return draw();
}

// Fetch the decision log after the stream opens. The stream may deliver newer entries before the response arrives.
async function log() {
  const decisions = await api.get(`decisions?limit=${MAX_ENTRIES}`).catch(() => []);
  const known = new Set(decisions.map((entry) => entry.id));
  state.entries = [...state.entries.filter((entry) => !known.has(entry.id)), ...decisions].slice(0, MAX_ENTRIES);
  state.ready = true;
  draw();
}

function listen() {
  if (!visit) return;
  render($("header"), frame(visit.name));
  if (Date.now() - lastEventAt < SILENT_MS) {
    // Signals and votes change without changing the plan.
    if (!running && !document.hidden && Date.now() > nextPoll) refresh();
    return;
  }
  Object.assign(state, { live: false, fault: away() });
  if (Date.now() - lastEventAt > DEAD_MS) begin();
  draw();
}

function navigate() {
  visit?.leave();
  visit = enter(location.hash);
}

function begin() {
  if (visit?.hash !== location.hash) navigate();
  lastEventAt = Date.now();
  let plan = "";
  let last = 0;
  stop();
  stop = api.follow({
    onState: (event) => {
      const now = Date.now();
      lastEventAt = now;
      state.live = true;
      if (event.digests.plan === plan && now - last <= 4000) return;
      [plan, last] = [event.digests.plan, now];
      if (running) look().catch(() => {});
      refresh();
    },
    onEntry: (entry) => {
      if (entry.kind === "intent") { api.forget(); refresh(); }
      if (!state.entries.some((existing) => existing.id === entry.id)) state.entries = [entry, ...state.entries].slice(0, MAX_ENTRIES);
      draw();
    },
    onReset: () => { state.entries = []; log(); },
    onLine: (live, closed) => {
      state.live = live;
      if (live) log(); else refresh(); // the refresh shows whether the manager responds at all
      draw();
      if (closed) setTimeout(() => visit && login.start(), 2000);
    },
  });
  refresh(false);
}

// Drop everything that the page has shown.
function end() {
  stop();
  visit?.leave();
  visit = null;
  Object.assign(state, { status: null, entries: [], ready: false, fault: "" });
  document.title = "gtm";
  say("");
  render($("header"), h("div", { class: "bar" }, h("span", { class: "brand" }, h("img", { src: "/dashboard/icon.svg", alt: "" }), "gtm")));
  render($("footer"));
}

addEventListener("hashchange", () => {
  if (location.hash.startsWith("#token=")) { login.start(); return; }
  if (!visit) return;
  navigate();
  draw();
  refresh(false);
  scrollTo(0, 0);
  $("main").querySelector("h1")?.focus({ preventScroll: true });
});
addEventListener("resize", draw);
// The URL fragment selects the view, so the skip link must not change it.
document.querySelector(".skip").onclick = (event) => { event.preventDefault(); $("main").focus(); };
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
setInterval(listen, 1000);
login.watch({ begin, end });
