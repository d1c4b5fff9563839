// SPDX-License-Identifier: Apache-2.0
// Keeps the token for the tabs of this origin. A cookie would also go to every other port of the host.
//
// The token is in each tab's sessionStorage, so it does not outlive the tabs for a later server on this port to read. A new
// tab asks the open tabs for it. localStorage holds only the ID of the login: removing it invalidates the copy
// of every tab, even a suspended one.

const KEY = "gtm-login";
const ANSWER_WAIT_MS = 200;
const channel = new BroadcastChannel(KEY);

// A browser that blocks site data keeps the token until the page closes.
function storage(name) {
  try {
    if (window[name]) return window[name];
  } catch { /* blocked */ }
  const items = new Map();
  return { getItem: (key) => items.get(key) ?? null, setItem: (key, value) => items.set(key, value), removeItem: (key) => items.delete(key) };
}
const [tab, shared] = [storage("sessionStorage"), storage("localStorage")];

function login() {
  const saved = JSON.parse(tab.getItem(KEY));
  if (saved && saved.id === shared.getItem(KEY)) return saved;
  tab.removeItem(KEY);
  return null;
}

// Return why a text cannot be a token, or "". A browser cannot even send most of these characters in a header.
export function fault(text) {
  if (/["'`«»‘-‟]/.test(text)) return "the token contains quotation marks; enter it without them";
  if (/\s/.test(text)) return "the token contains a space; enter only the token itself";
  return /[^!-~]/.test(text) ? "the token contains a special or invisible character; copy it again from its file" : "";
}

export const current = () => login()?.token ?? "";

export function save(token) {
  if (token === current()) return;
  const id = crypto.getRandomValues(new Uint32Array(2)).join("-");
  tab.setItem(KEY, JSON.stringify({ id, token }));
  shared.setItem(KEY, id);
}

export function clear() {
  shared.removeItem(KEY);
  tab.removeItem(KEY);
}

// Return the token, from another tab if necessary. A later answer is reported through `watch`.
export async function find() {
  if (!login() && shared.getItem(KEY)) {
    channel.postMessage(null);
    await new Promise((resolve) => { setTimeout(resolve, ANSWER_WAIT_MS); });
  }
  return current();
}

// Call `onChange` whenever another tab may have changed the token.
export function watch(onChange) {
  channel.onmessage = ({ data: offered }) => {
    if (!offered) {
      if (login()) channel.postMessage(login());
    } else if (!login() && offered.id === shared.getItem(KEY)) {
      tab.setItem(KEY, JSON.stringify(offered));
      onChange();
    }
  };
  const check = async () => { await find(); onChange(); };
  addEventListener("storage", check);
  addEventListener("pageshow", (event) => event.persisted && check());
}
