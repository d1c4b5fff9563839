// SPDX-License-Identifier: Apache-2.0
// Usage: node pages.js PORT PAGE... Each page's handler responds with its path, the host and the role.
const express = require("express");

const [port, ...pages] = process.argv.slice(2);
const app = express();
const handler = (page) => (request, response) =>
  response.end(`${page}|${request.hostname}|${request.get("x-role") ?? ""}`);
for (const page of pages) app.get(page, handler(page));
app.use(handler(""));
app.listen(Number(port), "127.0.0.1");
