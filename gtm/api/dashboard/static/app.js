// SPDX-License-Identifier: Apache-2.0
// The page shell: view routing and live updates.

import * as api from "/dashboard/api.js";
import { h, render } from "/dashboard/dom.js";
import * as checks from "/dashboard/checks.js";
import * as decisions from "/dashboard/decisions.js";
import * as dns from "/dashboard/dns.js";
import * as drain from "/dashboard/drain.js";
import * as drills from "/dashboard/drills.js";
import { SILENT_MS, assess, notices, serverName } from "/dashboard/freshness.js";
import * as gateways from "/dashboard/gateways.js";
import * as graph from "/dashboard/graph.js";
import { headline } from "/dashboard/incidents.js";
import * as login from "/dashboard/login.js";
import * as map from "/dashboard/map.js";
import * as recovery from "/dashboard/recovery.js";
import * as rollouts from "/dashboard/rollouts.js";
import * as services from "/dashboard/services.js";
import { share } from "/dashboard/stream.js";
import { NotFound, enter, rememberSearch } from "/dashboard/visit.js";
import { duration, isDnsOnly, missedPeers, nodeName } from "/dashboard/words.js";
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
const LOOK_MS = 4000;

const { user } = login;
// What all views share. Each view's own state is in `visit`, which is null while nobody is logged in.
// `lookedAt` is when `status` was requested, `heardAt` when the server last sent anything, and `fault` why the latest request for `status` failed.
const emptyState = () => ({ status: null, lookedAt: Date.now(), heardAt: Date.now(), fault: null, entries: [], ready: false });
const state = emptyState();
let visit = null;
const mayAct = () => user.session.role !== "viewer";
const isOffered = (view) => (view === "drain" ? mayAct() : view !== "gateways" || !state.status || !isDnsOnly(state.status));
const $ = (id) => document.getElementById(id);
let stop = () => {};
let lastEventAt = 0;
let nextPoll = 0;
let drawnAs = "";
let current = null; // the navigation link of the current view

const notFound = (text) => [h("h1", { tabindex: "-1" }, "Not found"), h("p", {}, text, " ", h("a", { href: "#/world" }, "Go to the Overview."))];
const NO_VIEW = ["Not found", { view: () => notFound("The dashboard has no page at this address.") }];

function viewOf({ name, path }) {
  const [title, module, lengths = [0]] = Object.hasOwn(VIEWS, name) ? VIEWS[name] : NO_VIEW;
  return lengths.includes(path.length) ? [title, module] : NO_VIEW;
}

// The second click of a double-click can follow a fast response, and hit the button that has replaced the first one.
let isRepeatedClick = false;
addEventListener("click", (event) => { isRepeatedClick = event.detail > 1; }, true);

// Only a rejection proves that an action changed nothing.
function failure(error) {
  const isUnknown = !(error.status < 500);
  const cause = error.status ? error.message : "no response arrived";
  const isExplained = !isUnknown || (error.isFromGtm && error.status === 503);
  return { isUnknown, refused: isExplained ? cause : `The result is unknown: ${cause}. The change may be in effect, so check this page before you repeat it.` };
}

// The functions that a view gets. They do nothing once their visit has ended.
function controls(own) {
  const choose = (changes) => {
    if (own !== visit) return;
    own.choice = { ...own.choice, ...changes };
    if ("text" in changes) rememberSearch(changes.text);
    draw();
    refresh("text" in changes); // while the user types, the refresh can wait for the request in flight
  };
  // Send one action at a time. The API validates it, and the view shows the error message. The result is the response, or null.
  const act = async (path, body, send = "post") => {
    if (own !== visit || own.busy || isRepeatedClick) return null;
    own.busy = true;
    draw();
    const [response, result] = await api[send](path, body).then((value) => [value, { refused: missedPeers(value), isUnknown: false }], (error) => [null, failure(error)]);
    own.busy = false;
    api.forget();
    choose(result);
    return own === visit ? response : null;
  };
  return { choose, act };
}

function content(freshness) {
  const { status, entries, ready } = state;
  const { path, choice, kept, busy, loaded, error, missing } = visit;
  const [title, { view, load, worksWithoutData }] = viewOf(visit);
  if (missing) return notFound(missing);
  if (!status || (load && freshness.isOverdue && !worksWithoutData)) {
    return [h("h1", { tabindex: "-1" }, title), h("p", { class: "quiet" }, freshness.isOverdue ? "This view has no data. The page keeps trying." : "Loading…")];
  }
  const width = Math.min(1170, Math.max(300, $("main").clientWidth - 58));
  try {
    return view({ status, entries, ready, path, data: loaded?.data, choice, kept, busy, ...controls(visit), mayAct: mayAct(), width,
      now: (freshness.isGrey ? freshness.dataAt : Date.now()) / 1000, // durations stop where the page's knowledge ends
      stale: freshness.word !== "live", grey: freshness.isGrey, frozen: freshness.isFrozen, overdue: freshness.isOverdue });
  } catch (error) { // what the view drew earlier must not stay on the page
    reportError(error);
    return [h("h1", { tabindex: "-1" }, title), h("p", { class: "alarm" }, "This view could not be drawn. Reload the page.")];
  }
}

function draw() {
  if (!visit) return;
  const freshness = assess(state, visit, Date.now());
  const focused = document.activeElement;
  drawnAs = appearance(freshness);
  render($("header"), frame(freshness));
  const link = $("header").querySelector("[aria-current]");
  if (link !== current) link?.scrollIntoView({ block: "nearest", inline: "center" });
  current = link;
  markHiddenLinks();
  // The key replaces the elements of an earlier visit, and with them all text that the user typed.
  render($("main"), h("div", { class: "alarms" }, [notices(state, visit, freshness)].flat().filter(Boolean)),
    h("div", { class: `view${freshness.isGrey ? " grey" : freshness.isFrozen ? " frozen" : ""}`, "data-key": visit.key }, [content(freshness)].flat(Infinity).filter(Boolean)));
  // If rendering removed the focused element, move the focus to the heading, which describes the new content.
  if (!focused.isConnected) $("main").querySelector("h1")?.focus({ preventScroll: true });
  const { status } = state;
  const incidents = (!freshness.isGrey && status?.incidents) || null;
  document.title = [{ offline: "Offline", stale: "Stale" }[freshness.word], `${incidents?.length ? `(${incidents.length}) ` : ""}${viewOf(visit)[0]}`, status?.standalone && nodeName(status), "gtm"].filter(Boolean).join(" · ");
  say(incidents ? `${headline(incidents)}. ${incidents[0]?.summary ?? ""}` : "");
  render($("footer"), status && h("p", {}, `${serverName(status)} · ${status.version} · revision ${status.position} · plan ${status.digests.plan || "none yet"}`));
}

// On a narrow screen the navigation scrolls, and an arrow marks each side that has more links.
function markHiddenLinks() {
  const nav = $("header").querySelector("nav");
  if (!nav) return;
  $("header").classList.toggle("more-before", nav.scrollLeft > 1);
  $("header").classList.toggle("more-after", nav.scrollLeft + nav.clientWidth < nav.scrollWidth - 1);
}

const appearance = ({ word, isGrey, isOverdue }) => [word, isGrey, isOverdue].join();
const age = ({ word, dataAt, isOffline }) =>
  (Boolean(state.status) || isOffline) && h("span", { class: `live number is-${word}` }, word, state.status && ` · ${duration((Date.now() - dataAt) / 1000)} old`);

const frame = (freshness) =>
  h("div", { class: "bar" }, h("a", { class: "brand", href: "#/world" }, h("img", { src: "/dashboard/icon.svg", alt: "" }), "gtm"),
    h("nav", { "aria-label": "Views" }, h("ul", {}, Object.entries(VIEWS).filter(([name]) => isOffered(name)).map(([name, [title]]) => h("li", {}, h("a", { href: `#/${name}`, "aria-current": name === visit.name && "page" }, title))))),
    h("div", { class: "who" }, age(freshness), h("span", {}, user.session.name),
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

let latestLookId = 0;
let settledLookId = 0;
// Fetch the status, which all views share. Only its failure means that the server is gone.
async function look(reader = api.reader(visit)) {
  const [lookId, lookedAt] = [++latestLookId, Date.now()];
  const result = await reader.status().then((status) => ({ status, lookedAt, heardAt: Date.now(), fault: null }), (fault) => ({ fault }));
  if (lookId < settledLookId) return;
  settledLookId = lookId;
  if (reader.signal.aborted) return;
  if (result.fault?.status === 401) { login.expire(result.fault); return; }
  Object.assign(state, result);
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
    Object.assign(own, { loaded: { data, at: reader.oldest, forecastAt: reader.oldestForecast }, error: null, missing: "" });
  } catch (error) {
    if (isOutdated()) return null;
    if (error.status === 401) return login.expire(error);
    const isMissing = error instanceof NotFound || (error.status === 404 && own.path.length > 0);
    Object.assign(own, isMissing ? { loaded: null, error: null, missing: error.message } : { error, missing: "" });
  }
  nextPoll = Date.now() + Math.max(POLL_MS, 4 * (Date.now() - began)); // a slow manager is asked less often
  return draw();
}

// Fetch the decision log after the stream opens. The stream may deliver newer entries before the response arrives.
async function log() {
  const [own, earlier] = [stop, new Set(state.entries)];
  const decisions = await api.get(`decisions?limit=${MAX_ENTRIES}`).catch(() => null);
  if (!visit || own !== stop) return;
  if (!decisions) { setTimeout(() => visit && own === stop && log(), POLL_MS); return; }
  const known = new Set(decisions.map((entry) => entry.id));
  state.entries = [...state.entries.filter((entry) => !earlier.has(entry) && !known.has(entry.id)), ...decisions].slice(0, MAX_ENTRIES);
  state.ready = true;
  draw();
}

// Runs every second, and when the tab wakes up.
function tick() {
  if (!visit) return;
  const now = Date.now();
  const freshness = assess(state, visit, now);
  if (appearance(freshness) === drawnAs) render($("header"), frame(freshness)); else draw();
  if (Math.abs(now - lastEventAt) > SILENT_MS) {
    // Requests on dead connections would use up the few connections that a browser opens to one server.
    if (freshness.isOffline) { visit.cancelRequests(); refresh(false); }
    subscribe();
  }
  // Signals and votes change without changing the plan.
  if (!running && !document.hidden && now > nextPoll) refresh();
  else if (settledLookId === latestLookId && now - state.lookedAt > LOOK_MS) look();
}

function navigate() {
  visit?.cancelRequests();
  visit = enter(location.hash);
}

function begin() {
  if (visit?.hash !== location.hash) navigate();
  if (!state.status) state.heardAt = state.lookedAt = Date.now();
  subscribe();
  refresh(false);
  draw();
}

function subscribe() {
  lastEventAt = Date.now();
  let plan = "";
  let last = 0;
  stop();
  stop = share({
    onState: (event) => {
      const now = Date.now();
      lastEventAt = state.heardAt = now;
      if (event.digests.plan === plan && now - last <= LOOK_MS) return;
      [plan, last] = [event.digests.plan, now];
      if (running) look();
      refresh();
    },
    onEntry: (entry) => {
      if (entry.kind === "intent") { api.forget(); refresh(); }
      if (!state.entries.some((existing) => existing.id === entry.id)) state.entries = [entry, ...state.entries].slice(0, MAX_ENTRIES);
      draw();
    },
    onReset: () => { state.entries = []; log(); },
    onLine: (live, closed) => {
      if (live) log(); else look(); // the response shows whether the server is gone
      if (closed) setTimeout(() => visit && login.start(), 2000);
    },
  });
}

// Drop everything that the page has shown.
function end() {
  stop();
  visit?.cancelRequests();
  visit = null;
  Object.assign(state, emptyState());
  document.title = "gtm";
  say("");
  render($("header"), h("div", { class: "bar" }, h("span", { class: "brand" }, h("img", { src: "/dashboard/icon.svg", alt: "" }), "gtm")));
  render($("footer"));
}

addEventListener("hashchange", () => {
  if (location.hash.startsWith("#token=")) { login.start(); return; }
  if (!visit) return;
  // An arrow key in a list that selects the page changes the URL, and the next key press belongs to the same list.
  const list = document.activeElement.matches("main select[name]") && document.activeElement.name;
  navigate();
  draw();
  refresh(false);
  scrollTo(0, 0);
  ((list && $("main").querySelector(`select[name="${list}"]`)) || $("main").querySelector("h1"))?.focus({ preventScroll: true });
});
$("header").addEventListener("scroll", markHiddenLinks, true);
addEventListener("resize", draw);
// The URL fragment selects the view, so the skip link must not change it.
document.querySelector(".skip").onclick = (event) => { event.preventDefault(); $("main").focus(); };
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
// A frozen tab runs no timers, so it turns grey before it sleeps.
document.addEventListener("freeze", () => { state.heardAt = lastEventAt = 0; draw(); });
addEventListener("pagehide", () => { lastEventAt = 0; }); // a page that Back restores must subscribe again
for (const event of ["resume", "visibilitychange"]) document.addEventListener(event, tick);
setInterval(tick, 1000);
login.watch({ begin, end });
