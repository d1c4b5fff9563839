// SPDX-License-Identifier: Apache-2.0
// API client. It calls only the process that served this page.

const RECONNECT_MS = 2000;
const SILENCE_MS = 60000;
const HEARTBEATS = { "X-GTM-Heartbeat": "true" };
// The bearer token. It is empty if a client certificate or a proxy authenticates the user, and null while logged out.
let token = null;
export const useToken = (value) => { token = value; forget(); };

export class Refused extends Error {
  constructor(status, faults) {
    super(faults.join("; "));
    this.status = status;
  }
}

async function open(path, options = {}, bearer = token) {
  if (bearer === null) throw new Refused(401, ["logged out"]);
  const headers = { ...options.headers, ...(bearer && { Authorization: `Bearer ${bearer}` }) };
  const response = await fetch(`/api/v1/${path}`, { credentials: "same-origin", redirect: "manual", ...options, headers });
  if (response.ok) return response;
  const faults = (await response.json().catch(() => null))?.error?.faults;
  // gtm never redirects. A proxy redirects to its login page, or rejects the request itself, once its session has ended.
  const isProxyLogin = !faults && (response.type === "opaqueredirect" || [401, 403].includes(response.status));
  const error = isProxyLogin ? new Refused(401, ["your session at the proxy in front of gtm has ended"]) : new Refused(response.status, faults ?? [`HTTP ${response.status}`]);
  throw Object.assign(error, { isFromGtm: Boolean(faults), hadCredential: Boolean(response.headers.get("WWW-Authenticate")?.includes("invalid_token")) });
}

const postOptions = (body, headers) => ({ method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json", ...headers } });

// Give up once the server is silent, or one lost response would stop all later refreshes.
async function requestJson(path, options, signal) {
  const stopper = new AbortController();
  const stop = () => stopper.abort(signal?.reason);
  if (signal?.aborted) stop();
  signal?.addEventListener("abort", stop);
  let timer = setTimeout(stop, SILENCE_MS);
  try {
    const response = await open(path, { ...options, signal: stopper.signal });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      text += chunk.value;
      clearTimeout(timer);
      timer = setTimeout(stop, SILENCE_MS);
    }
    return JSON.parse(text);
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", stop);
  }
}

// A safety check or a forecast has no time limit, so ask for heartbeats. They start the response early, with the
// status 200, and an error then has its status in the body.
async function submit(method, path, body, signal) {
  const result = await requestJson(path, { ...postOptions(body, HEARTBEATS), method }, signal);
  if (result?.error?.faults) throw Object.assign(new Refused(result.error.status, result.error.faults), { isFromGtm: true });
  return result;
}

export const get = (path, signal) => requestJson(path, {}, signal);
export const post = (path, body, signal) => submit("POST", path, body, signal);
export const remove = (path, body, signal) => submit("DELETE", path, body, signal);

async function serviceNames(signal) {
  const documents = await get("documents?kind=GlobalService&implied=true", signal);
  return documents.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`);
}

// Expensive queries are cached for ten times their duration, to limit the manager's load in a large fleet. Only a
// forecast may get that old: the current state is cached for 5 s at most.
export const REST = 10;
const LONGEST_CACHED_MS = 5000;
const MAX_CACHED = 10;
let responseCache = new Map();
// Replace the map, so that a request in flight stores its outdated response in the old one.
export const forget = () => { responseCache = new Map(); };

async function cached(path, body, send, signal) {
  const [cache, key, began] = [responseCache, JSON.stringify([path, body]), Date.now()];
  if (began < cache.get(key)?.until) return cache.get(key);
  const response = await (body ? { post, remove }[send](path, body, signal) : get(path, signal));
  if (cache.size >= MAX_CACHED) cache.clear();
  const rest = REST * (Date.now() - began);
  cache.set(key, { response, began, until: Date.now() + (body ? rest : Math.min(rest, LONGEST_CACHED_MS)) });
  return cache.get(key);
}

// The API for one load of a view. `oldest` is the time at which its oldest response was requested, apart from cached forecasts.
// `status` returns that load's one status response. The end of the visit cancels all its requests.
export function reader({ signal, kept }) {
  const self = {
    kept, signal, REST, oldest: Date.now(), oldestForecast: Infinity,
    get: (path) => get(path, signal),
    post: (path, body) => post(path, body, signal),
    members: (path, body, onProgress) => members(path, body, onProgress, signal),
    serviceNames: () => serviceNames(signal),
  };
  let status;
  self.status = () => (status ??= self.get("status"));
  self.seldom = async (path, body, send = "post") => {
    const { response, began } = await cached(path, body, send, signal);
    const age = body ? "oldestForecast" : "oldest";
    self[age] = Math.min(self[age], began);
    return response;
  };
  return self;
}

// Read a JSON object that is streamed one member per line, possibly over minutes. `onProgress` receives the members so far
// and the total count, and returns false to stop reading.
async function members(path, body, onProgress, signal) {
  const response = await open(path, { ...postOptions(body, HEARTBEATS), signal });
  const count = Number(response.headers.get("X-Total-Count"));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    text += chunk.value;
    let received;
    try { received = JSON.parse(text.endsWith("}\n") ? text : `${text}}`); } catch { continue; }
    if (!onProgress(received, count)) return reader.cancel();
  }
  return null;
}

export const whoIs = async (bearer) => (await open("session", { signal: AbortSignal.timeout(SILENCE_MS) }, bearer)).json();

// Yield the fields of each server-sent event.
async function* events(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const blocks = (text + chunk.value).split("\n\n");
    text = blocks.pop();
    for (const block of blocks) yield Object.fromEntries([...block.matchAll(/(?:^|\n)(\w+): ([^\n]*)/g)].map(([, name, value]) => [name, value]));
  }
}

// Read the events after `lastId` until `signal` aborts. `onEvent` also gets a `line` event when the connection opens or ends.
// EventSource cannot send an Authorization header. This reconnects with the last event ID as it does, so no event is lost.
export async function follow(lastId, onEvent, signal) {
  if (signal.aborted) return;
  let isRefused = false;
  try {
    const response = await open("events", { signal, cache: "no-store", headers: { Accept: "text/event-stream", ...(lastId && { "Last-Event-ID": lastId }) } });
    onEvent({ event: "line", isOpen: true });
    for await (const fields of events(response)) {
      if (signal.aborted) return;
      lastId = fields.id ?? lastId;
      onEvent(fields);
    }
  } catch (error) {
    isRefused = error instanceof Refused;
  }
  if (signal.aborted) return;
  if (!isRefused) setTimeout(() => follow(lastId, onEvent, signal), RECONNECT_MS);
  onEvent({ event: "line", isOpen: false, isRefused });
}
