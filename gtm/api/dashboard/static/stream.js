// SPDX-License-Identifier: Apache-2.0
// Shares one event stream between the tabs of this origin. A browser opens only six HTTP/1.1 connections to a
// server, so a stream for each tab would leave none for requests.
//
// The tab that subscribed last reads the stream, and relays its events. The others take over when it leaves. If it
// hangs instead, they notice the silence as they would on a dead connection, and subscribe again.

import { follow } from "/dashboard/api.js";

// Call the handlers for each event, until the returned function is called.
export function share({ onState, onEntry, onReset, onLine }) {
  const handlers = { message: onState, decision: onEntry, health: onEntry, intent: onEntry, reset: onReset };
  const channel = new BroadcastChannel("gtm-events");
  const listeners = new AbortController();
  let own = null; // the rank and the stopper of this tab's stream, while it has one
  let lastId = "";
  let hasHeardLine = false;

  function deliver({ event = "message", id, data, isOpen, isRefused }) {
    lastId = id ?? lastId;
    // A tab that gave way before its own stream opened joins one that is open already.
    const isJoining = !hasHeardLine && event !== "line";
    hasHeardLine = true;
    try {
      if (isJoining) onLine(true);
      if (event === "line") onLine(isOpen, isRefused); else if (data) handlers[event]?.(JSON.parse(data));
    } catch (error) { // a handler's bug must not end the stream
      reportError(error);
    }
  }

  function lead() {
    const [rank, stopper] = [Date.now() + Math.random(), new AbortController()];
    own = { rank, stopper };
    channel.postMessage({ rank });
    follow(lastId, (fields) => { channel.postMessage({ rank, fields }); deliver(fields); }, stopper.signal);
  }

  function giveWay() {
    own?.stopper.abort();
    own = null;
  }

  function leave() {
    if (own) channel.postMessage({ hasLeft: true });
    stop();
  }

  function stop() {
    giveWay();
    listeners.abort();
    channel.close();
  }

  channel.onmessage = ({ data: { rank, fields, hasLeft } }) => {
    if (rank > own?.rank) giveWay();
    if (own) return;
    if (hasLeft) lead(); else if (fields) deliver(fields);
  };
  addEventListener("pagehide", leave, { signal: listeners.signal });
  document.addEventListener("freeze", leave, { signal: listeners.signal });
  lead();
  return stop;
}
