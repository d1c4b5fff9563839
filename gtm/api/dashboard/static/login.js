// SPDX-License-Identifier: Apache-2.0
// Logs the user in and out.

import * as api from "/dashboard/api.js";
import { h, prose, render } from "/dashboard/dom.js";
import * as savedToken from "/dashboard/token.js";

const LOGGED_OUT = "You are logged out: the session ended in another tab.";
const $ = (id) => document.getElementById(id);

// The session is null while nobody is logged in. The token is empty if a certificate or a proxy authenticates the user.
export const user = { session: null, token: "" };
let page = null;
let latestLoginId = 0;

class InvalidToken extends Error {}
const isFromProxy = (error) => error.status === 401 && !error.isFromGtm;
const isRejection = (error) => error instanceof InvalidToken || (error.status < 500 && error.status !== 429);
const causeOf = (error) => (isRejection(error) || error.isFromGtm ? error.message : "the server is unreachable, so your credentials were not checked");

// End the session, and show a card with `content` in place of the dashboard.
function showCard(fault, key, onsubmit, content) {
  api.useToken(null);
  latestLoginId++;
  Object.assign(user, { session: null, token: "" });
  page.end();
  render($("main"), h("form", { class: "card login", "data-key": key, onsubmit: (event) => { event.preventDefault(); onsubmit(event.target); } }, h("h1", {}, "Log in"),
    h("div", { class: "alarms" }, fault !== "" && h("p", { class: "alarm", role: "alert" }, prose(fault))), content));
}

function showLogin(fault = "") {
  const enter = (form) => logIn(new FormData(form).get("token").trim(), true).catch((error) =>
    (isFromProxy(error) ? showReload : showLogin)(`Login failed: ${causeOf(error)}.`));
  showCard(fault, "token", enter, [
    h("label", {}, "Token", h("input", { name: "token", type: "password", required: true, autocomplete: "current-password", autofocus: true })),
    h("button", { class: "main" }, "Log in"),
    h("p", { class: "quiet small" }, prose(`Enter ${document.querySelector("meta[name=login-hint]").content}.`))]);
  // The token stays for another attempt, and pasting replaces it.
  $("main").querySelector("input").focus();
  $("main").querySelector("input").select();
}

// No token helps if a proxy or a certificate authenticates the user. Only a new page load can lead to the proxy's login.
function showReload(fault) {
  showCard(fault, "reload", () => location.reload(), h("button", { class: "main" }, "Log in again"));
  $("main").querySelector("button").focus();
}

// Logging out needs no server: the token exists only in the tabs.
export function logOut() {
  savedToken.clear();
  showLogin();
}

// Say why `token` was rejected. If it is empty, the credential was a certificate or a proxy's, or there was none.
function reject(token, error, isNew = false) {
  const fault = `${isNew || !(token || user.session) ? "Login failed" : "You are logged out"}: ${error.message}.`;
  if (isFromProxy(error)) return showReload(fault);
  if (!token) return user.session || error.hadCredential || error.status !== 401 ? showReload(fault) : showLogin();
  if (token === savedToken.current()) savedToken.clear();
  return showLogin(fault);
}

// Verify a token, and show the dashboard unless a logout or another login came in between.
async function logIn(token, isNew) {
  const loginId = ++latestLoginId;
  if (isNew && !token) throw new InvalidToken("the token is empty");
  if (savedToken.fault(token)) throw new InvalidToken(savedToken.fault(token));
  let session;
  try {
    session = await api.whoIs(token);
  } catch (error) {
    if (loginId === latestLoginId) throw error;
  }
  if (loginId !== latestLoginId) return;
  if (token && isNew) savedToken.save(token);
  if (token && token !== savedToken.current()) { showLogin(LOGGED_OUT); return; }
  Object.assign(user, { session, token });
  api.useToken(token);
  page.begin();
}

// A link may carry a token in its URL fragment, which browsers do not send to the server.
function takeLinkToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (token) history.replaceState(null, "", location.pathname);
  return token;
}

export async function start(linkToken = takeLinkToken()) {
  const token = linkToken || await savedToken.find();
  try {
    await logIn(token, Boolean(linkToken));
  } catch (error) {
    if (isRejection(error)) {
      reject(token, error, Boolean(linkToken));
    } else {
      const loginId = latestLoginId;
      setTimeout(() => loginId === latestLoginId && start(linkToken), 2000);
      if (!user.session) render($("main"), h("p", { class: "alarm held", role: "alert" }, prose(`Login failed: ${causeOf(error)}. Retrying…`)));
    }
  }
}

// The server has responded with 401 during a session.
export const expire = (error) => reject(user.token, error);

// `begin` is called after each login, and `end` before the login form is shown.
export function watch({ begin, end }) {
  page = { begin, end };
  savedToken.watch(() => {
    const token = savedToken.current();
    if (token === user.token) return;
    if (token) start(); else showLogin(LOGGED_OUT);
  });
  start();
}
