// SPDX-License-Identifier: Apache-2.0
// The page shell: login session, view routing and live updates.

import * as api from "/dashboard/api.js";
import { h, prose, render } from "/dashboard/dom.js";
import * as checks from "/dashboard/checks.js";
import * as decisions from "/dashboard/decisions.js";
import * as dns from "/dashboard/dns.js";
import * as drain from "/dashboard/drain.js";
import * as drills from "/dashboard/drills.js";
import * as gateways from "/dashboard/gateways.js";
import * as graph from "/dashboard/graph.js";
import { headline } from "/dashboard/incidents.js";
import * as map from "/dashboard/map.js";
import * as recovery from "/dashboard/recovery.js";
import * as rollouts from "/dashboard/rollouts.js";
import * as services from "/dashboard/services.js";
import * as savedToken from "/dashboard/token.js";
import { clock, duration, isDnsOnly, missedPeers, nodeName } from "/dashboard/words.js";
import * as whatif from "/dashboard/whatif.js";
import * as world from "/dashboard/world.js";

const VIEWS = {
  world: ["Overview", world],
  services: ["Services", services],
  map: ["Map", map],
  graph: ["Graph", graph],
  checks: ["Checks", checks],
  dns: ["DNS", dns],
  gateways: ["Gateways", gateways],
  decisions: ["Decisions", decisions],
  whatif: ["What if", whatif],
  drain: ["Drain", drain],
  rollouts: ["Rollouts", rollouts],
  drills: ["Drills", drills],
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
const LOGGED_OUT = "You are logged out: the token expired, or you logged out in another tab.";
const away = () => `This manager is unreachable. Showing data from ${clock(dataTime() / 1000)}.`;

// `loaded` holds the data of one page only, so that no view shows what an earlier visit or another service left behind.
const state = { session: null, token: "", status: null, loaded: null, choices: {}, entries: [], live: false, fault: "", looked: Date.now() };
const shown = () => (state.loaded?.hash === location.hash ? state.loaded : null);
// The time of the oldest data on the page. A manager that has lost etcd serves a state that is itself old.
const dataTime = () => Math.min(state.looked, shown()?.at ?? Infinity) - 1000 * (state.status?.state_age_s ?? 0);
const mayAct = () => state.session.role !== "viewer";
const isOffered = (view) => (view === "drain" ? mayAct() : view !== "gateways" || !state.status || !isDnsOnly(state.status));
const $ = (id) => document.getElementById(id);
let stop = () => {};
let lastEventAt = 0;
let nextPoll = 0;
let latestLoginId = 0;
let current = null; // the navigation link of the current view

function currentRoute() {
  const [name, ...path] = location.hash.replace(/^#\/?/, "").split("/").map(decodeURIComponent);
  return VIEWS[name] ? { name, path } : { name: "world", path: [] };
}

function draw() {
  if (!state.session) return;
  const { name, path } = currentRoute();
  const focused = document.activeElement;
  const [title, { view }] = VIEWS[name];
  render($("header"), frame(name));
  const link = $("header").querySelector("[aria-current]");
  if (link !== current) link?.scrollIntoView({ block: "nearest", inline: "center" });
  current = link;
  if (state.status) {
    // While the user types, the refresh can wait for the request in flight.
    const choose = (changes) => { state.choices[name] = { ...state.choices[name], ...changes }; draw(); refresh("text" in changes); };
    const width = Math.min(1170, Math.max(300, $("main").clientWidth - 58));
    const { status, entries, choices, ready } = state;
    // The API validates user actions, and the view shows its error message.
    const act = (path, body, send = "post") => api[send](path, body).then(
      (response) => { api.forget(); choose({ refused: missedPeers(response) }); return true; },
      (error) => { choose({ refused: error.message }); return false; });
    render($("main"), state.fault && h("p", { class: "alarm", role: "alert" }, state.fault),
      !status.etcd_connected && name !== "world" && h("p", { class: "alarm held" }, `etcd is unreachable, so the health on this page is ${duration(status.state_age_s)} old. `, h("a", { href: "#/world" }, "See the current checks and the next step.")),
      view({ status, entries, ready, path, data: shown()?.data, choice: choices[name] ?? {}, choose, act, mayAct: mayAct(), width, stale: Boolean(state.fault) || Date.now() - dataTime() > 1000 * STALE_S }));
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
    h("div", { class: "who" }, freshness(), h("span", {}, state.session.name),
      state.token && h("button", { class: "plain", type: "button", onclick: leave }, "Log out")));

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
  if (!state.session) return null;
  if (running && patient) { again = true; return running; }
  const requestId = ++latestRequestId;
  running = loadView(requestId).finally(() => setTimeout(() => {
    if (requestId !== latestRequestId) return;
    running = null;
    if (again) { again = false; refresh(); }
  }, NOT_MORE_OFTEN_MS));
  return running;
}

async function look(reader = api.reader()) {
  const looked = Date.now();
  Object.assign(state, { status: await reader.status(), looked });
}

async function loadView(requestId) {
  const { name, path } = currentRoute();
  const [load, reader, { hash }] = [VIEWS[name][1].load, api.reader(), location];
  const began = Date.now();
  try {
    const [data] = await Promise.all([load?.(reader, path, state.choices[name] ?? {}, draw), look(reader)]);
    if (requestId !== latestRequestId) return null;
    state.fault = "";
    state.loaded = { hash, data, at: reader.oldest };
  } catch (error) {
    if (requestId !== latestRequestId) return null;
    if (error.status === 401) return reject(state.token, LOGGED_OUT);
    state.fault = error.status ? error.message : away();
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
  if (!state.session) return;
  render($("header"), frame(currentRoute().name));
  if (Date.now() - lastEventAt < SILENT_MS) {
    // Signals and votes change without changing the plan.
    if (!running && !document.hidden && Date.now() > nextPoll) refresh();
    return;
  }
  Object.assign(state, { live: false, fault: away() });
  if (Date.now() - lastEventAt > DEAD_MS) begin(state.session);
  draw();
}

function begin(session) {
  state.session = session;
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
      if (running) look().then(draw, () => {});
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
      if (closed) setTimeout(() => state.session && start(), 2000);
    },
  });
  refresh(false);
}

function showLogin(fault = "") {
  stop();
  api.useToken(null);
  latestRequestId++;
  latestLoginId++;
  Object.assign(state, { session: null, token: "", status: null, loaded: null, choices: {}, entries: [], fault: "" });
  document.title = "gtm";
  say("");
  render($("header"), h("div", { class: "bar" }, h("span", { class: "brand" }, h("img", { src: "/dashboard/icon.svg", alt: "" }), "gtm")));
  render($("footer"));
  const enter = async (event) => {
    event.preventDefault();
    await logIn(new FormData(event.target).get("token").trim(), true).catch((error) => showLogin(error.message));
  };
  render($("main"), h("form", { class: "card login", onsubmit: enter }, h("h1", {}, "Log in"),
    fault && h("p", { class: "alarm", role: "alert" }, fault),
    h("label", {}, "Token", h("input", { name: "token", type: "password", required: true, autocomplete: "current-password", autofocus: true })),
    h("button", { class: "main" }, "Log in"),
    h("p", { class: "quiet small" }, prose(`Enter ${document.querySelector("meta[name=login-hint]").content}.`))));
  $("main").querySelector("input").focus();
}

// Logging out needs no server: the token exists only in the tabs.
function leave() {
  savedToken.clear();
  showLogin();
}

function reject(token, message) {
  if (token && token === savedToken.current()) savedToken.clear();
  showLogin(message);
}

// Verify a token, and show the dashboard unless a logout or another login came in between.
async function logIn(token, isNew) {
  const loginId = ++latestLoginId;
  let session;
  try {
    session = await api.whoIs(token);
  } catch (error) {
    if (loginId === latestLoginId) throw error;
  }
  if (loginId !== latestLoginId) return;
  if (token && isNew) savedToken.save(token);
  if (token && token !== savedToken.current()) { showLogin(LOGGED_OUT); return; }
  state.token = token;
  api.useToken(token);
  begin(session);
}

// A link may carry a token in its URL fragment, which browsers do not send to the server.
function takeLinkToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (token) history.replaceState(null, "", location.pathname);
  return token;
}

async function start(linkToken = takeLinkToken()) {
  const token = linkToken || await savedToken.find();
  try {
    await logIn(token, Boolean(linkToken));
  } catch (error) {
    if (error.status === 401) {
      reject(token, linkToken ? error.message : token && LOGGED_OUT);
    } else if (error.status < 500) {
      showLogin(error.message);
    } else {
      const loginId = latestLoginId;
      setTimeout(() => loginId === latestLoginId && start(linkToken), 2000);
      if (!state.session) render($("main"), h("p", { class: "alarm held", role: "alert" }, "This manager is unreachable. Retrying…"));
    }
  }
}

savedToken.watch(() => {
  const token = savedToken.current();
  if (token === state.token) return;
  if (token) start(); else showLogin(LOGGED_OUT);
});
addEventListener("hashchange", () => {
  if (location.hash.startsWith("#token=")) { start(); return; }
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
start();
