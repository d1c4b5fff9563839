// SPDX-License-Identifier: Apache-2.0
// One visit to one URL. It owns all state of its view, and ends when the URL changes or the user logs out.
// A view keeps nothing in module variables, so no state can outlive the visit.

export class NotFound extends Error {}

// Split a URL fragment into the view's name and its path. The name is null if the fragment is malformed.
function parse(hash) {
  try {
    const [name = "world", ...path] = hash.replace(/^#/, "").split("/").filter(Boolean).map(decodeURIComponent);
    return { name, path };
  } catch {
    return { name: null, path: [] };
  }
}

// The search text belongs to the entry in the browser's history, so Back restores it.
export const rememberSearch = (text) => history.replaceState({ text }, "");

let visits = 0;

export function enter(hash) {
  let stopper = new AbortController();
  return {
    ...parse(hash),
    hash,
    key: String(++visits),
    choice: { ...history.state }, // the user's choices, changed with `choose`
    kept: {}, // whatever the view remembers between refreshes
    enteredAt: Date.now(),
    loaded: null, // the latest result of the view's `load`, and its time
    error: null, // why the latest `load` failed
    missing: "", // why the URL names nothing
    busy: false, // whether an action is in flight
    get signal() { return stopper.signal; },
    cancelRequests() { stopper.abort(); stopper = new AbortController(); },
  };
}
