// SPDX-License-Identifier: Apache-2.0
// A Node.js server. It also runs Git's own HTTP backend, which is a CGI program.
const { execFile } = require("child_process");
const http = require("http");
const zlib = require("zlib");

const closedBy = new Map();

const handlers = {
  "/echo": (request, response) => request.pipe(response),
  "/gzip": (request, response) => {
    response.writeHead(200, { "Content-Encoding": "gzip", "Set-Cookie": ["a=1", "b=2"] });
    response.end(zlib.gzipSync("text ".repeat(100)));
  },
  "/poll": (request, response, ms) => setTimeout(() => response.end("no news"), Number(ms || 60_000)),
  "/events": (request, response) => {
    response.writeHead(200, { "Content-Type": "text/event-stream" });
    response.write("data: first\n\n");
    setTimeout(() => response.end("data: last\n\n"), 20_000);
  },
  "/watch-connection": (request, response, query) => {
    const closed = new Promise((resolve) => {
      request.socket.once("timeout", () => resolve("server"));
      request.socket.once("close", () => resolve("client"));
    });
    closedBy.set(query, closed);
    response.end();
  },
  "/closed-by": async (request, response, query) => response.end(await closedBy.get(query)),
};

function git(request, response, query, path) {
  const env = {
    ...process.env,
    GIT_HTTP_EXPORT_ALL: "1",
    REMOTE_USER: "test",
    REQUEST_METHOD: request.method,
    PATH_INFO: path,
    QUERY_STRING: query,
    CONTENT_TYPE: request.headers["content-type"],
    HTTP_CONTENT_ENCODING: request.headers["content-encoding"],
    HTTP_GIT_PROTOCOL: request.headers["git-protocol"],
  };
  const options = { env, encoding: "buffer", maxBuffer: 1 << 26 };
  const backend = execFile("git", ["http-backend"], options, (error, output) => {
    const end = output.indexOf("\r\n\r\n");
    const lines = output.subarray(0, end).toString().split("\r\n");
    const { Status = "200", ...headers } = Object.fromEntries(lines.map((line) => line.split(": ")));
    response.writeHead(parseInt(Status), headers).end(output.subarray(end + 4));
  });
  request.pipe(backend.stdin).on("error", console.error);
}

function serve(request, response) {
  const [path, query = ""] = request.url.split("?");
  (handlers[path] ?? git)(request, response, query, path);
}

for (const port of process.argv.slice(3)) {
  http.createServer(serve).listen(port, process.argv[2]);
}
