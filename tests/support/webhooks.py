# SPDX-License-Identifier: Apache-2.0
"""A webhook receiver on loopback, and the settings of a destination."""

import asyncio
import base64
import hashlib
import hmac
import json
from contextlib import asynccontextmanager

from tests.support.checked_servers import Site

KEY = bytes(range(32))
SECRET = "whsec_" + base64.b64encode(KEY).decode()
TOKEN = "T0KEN-in-the-path"


class Receiver:
    """Responds with each of `responses` once, and then with `response`. None means no response.

    `by_type` overrides the response for some event types.
    """

    def __init__(self, *responses, response="200 OK", by_type=None):
        self.by_type = by_type or {}
        self.responses, self.response = list(responses), response
        self.attempts, self.accepted = [], []
        self._site = Site(self._respond)

    @asynccontextmanager
    async def running(self, tls=None):
        async with self._site.running(tls=tls):
            self.port = self._site.port
            self.url = f"http://127.0.0.1:{self.port}/{TOKEN}"
            yield self

    async def _respond(self, reader: asyncio.StreamReader, writer):
        rows = self._site.requests[-1].decode().strip().split("\r\n")[1:]
        headers = {name.lower(): value for name, _, value in (row.partition(": ") for row in rows)}
        body = await reader.readexactly(int(headers["content-length"]))
        self.attempts.append((headers, body))
        response = self.responses.pop(0) if self.responses else self.response
        response = self.by_type.get(json.loads(body).get("type"), response)
        if response is None:
            await reader.read()
            return
        if response.startswith("2"):
            self.accepted.append(json.loads(body))
        writer.write(f"HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n".encode())

    def types(self):
        return [event["type"] for event in self.accepted]

    def ids(self):
        return [headers["webhook-id"] for headers, _ in self.attempts]

    def all_signed(self, key=KEY):
        def signed(headers, body):
            content = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
            digest = base64.b64encode(hmac.new(key, content, hashlib.sha256).digest()).decode()
            return f"v1,{digest}" in headers["webhook-signature"].split(" ")

        return bool(self.attempts) and all(signed(*attempt) for attempt in self.attempts)


def destination(directory, url, name="ops", **changes):
    (directory / f"{name}.url").write_text(url + "\n")
    (directory / f"{name}.secret").write_text(SECRET + "\n")
    files = {"url_file": str(directory / f"{name}.url"), "secret_file": str(directory / f"{name}.secret")}
    return {"name": name, **files, **changes}
