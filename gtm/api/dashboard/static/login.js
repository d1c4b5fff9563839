// SPDX-License-Identifier: Apache-2.0
// Logs the user in and out.

import * as api from "/dashboard/api.js";
import { h, prose, render } from "/dashboard/dom.js";
import * as savedToken from "/dashboard/token.js";

const LOGGED_OUT = "You are logged out: the token expired, or you logged out in another tab.";
const $ = (id) => document.getElementById(id);

// The session is null while nobody is logged in. The token is empty if a certificate or a proxy authenticates the user.
export const user = { session: null, token: "" };
let page = null;
let latestLoginId = 0;

function showLogin(fault = "") {
  api.useToken(null);
  latestLoginId++;
  Object.assign(user, { session: null, token: "" });
  page.end();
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
export function logOut() {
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
    if (error.status === 401) {
      reject(token, linkToken ? error.message : token && LOGGED_OUT);
    } else if (error.status < 500) {
      showLogin(error.message);
    } else {
      const loginId = latestLoginId;
      setTimeout(() => loginId === latestLoginId && start(linkToken), 2000);
      if (!user.session) render($("main"), h("p", { class: "alarm held", role: "alert" }, "This manager is unreachable. Retrying…"));
    }
  }
}

// The server has responded with 401 during a session.
export const expire = () => reject(user.token, LOGGED_OUT);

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
