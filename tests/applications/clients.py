# SPDX-License-Identifier: Apache-2.0
"""Each program's usual client. A conversation returns what the client saw, and what the server reported."""

import hashlib
import io
import json
import os
import random
import socket
import ssl
import subprocess
from contextlib import suppress

import grpc

from tests.applications import wire
from tests.applications.paths import CLIENT_POD, NODE, PORTS
from tests.applications.requests import CHOSEN, generate
from tests.support import postgres

_HUNG_S = 180
_LARGE = random.Random(0).randbytes(2 << 20)
_GIT_AUTHOR = {"NAME": "test", "EMAIL": "test@example.com", "DATE": "2020-01-01T00:00:00Z"}


def _text(body):
    return body.decode(errors="replace") if len(body) < 2000 else hashlib.sha256(body).hexdigest()


def _read_head(stream):
    interim = []
    while line := stream.readline():
        status, headers = int(line.split()[1]), wire.read_headers(stream)
        if status not in {100, 103}:
            return {"status": status, "headers": headers, "interim": interim}
        interim.append(status)
    return {"status": 0}


class Client:
    def __init__(self, path, directory, ca_file):
        self._path, self._directory, self._ca_file = path, directory, ca_file
        self._tls = ssl.create_default_context(cafile=ca_file)
        directory.mkdir()
        (directory / "large").write_bytes(_LARGE)

    def _run(self, *command, stdin=b"", **variables):
        environment = {"PATH": os.environ["PATH"], "HOME": str(self._directory), **variables}
        ran = subprocess.run(
            list(map(str, command)),
            input=stdin,
            capture_output=True,
            cwd=self._directory,
            env=environment,
            timeout=_HUNG_S,
            check=False,
        )
        if ran.returncode:
            raise OSError(f"{command[0]} exited with {ran.returncode}: {ran.stderr.decode()}")
        return ran.stdout

    def curl(self, service, target, *options):
        connection = ("--cacert", self._ca_file, "--resolve", self._path.resolve(service))
        output = io.BytesIO(self._run("curl", "-sSi", *connection, *options, self._path.url(service, target)))
        response = _read_head(output) | {"body": _text(output.read())}
        del response["interim"]  # curl asks for 100 Continue only over HTTP/1.1.
        # A cookie's expiry depends on the time of the call.
        response["headers"] = [
            (name, value.partition("; expires=")[0]) for name, value in response["headers"]
        ]
        return response

    def _submit_form(self, service, target):
        token = "a" * 64
        csrf = ("--cookie", f"csrftoken={token}", "--header", f"X-CSRFToken: {token}")
        response = self.curl(service, target, *csrf, "-F", "name=café", "-F", "file=text;filename=a.txt")
        return response["status"], response["body"]

    def nginx(self):
        return self._submit_form("nginx", f"/{self._path.name}/django/form/?a=1")

    def loop(self):
        return self.curl("nginx", f"/{self._path.name}/nginx/")

    def django(self):
        return [
            self._submit_form("django", "/form/"),
            self.curl("django", "/form"),
            self.curl("django", "/redirect/"),
        ]

    def node(self):
        return [self.curl("node", "/gzip", "--compressed"), self.curl("node", "/echo", "-d", "text")]

    def event_stream(self):
        return self.curl("node", "/events")

    def long_poll(self):
        return self.curl("polls", "/poll")

    def idle_connection(self):
        """Return who closed the idle connection. If the server does, it can lose a POST."""
        self.curl("idle", f"/watch-connection?{self._path.name}", "-d", "")
        return _text(
            self._run("curl", "-sS", f"{self._path.server}:{PORTS['polls']}/closed-by?{self._path.name}")
        )

    def git(self):
        author = {
            f"GIT_{role}_{name}": value
            for role in ("AUTHOR", "COMMITTER")
            for name, value in _GIT_AUTHOR.items()
        }
        options = (
            "-c",
            f"http.curloptResolve={self._path.resolve('git')}",
            "-c",
            f"http.sslCAInfo={self._ca_file}",
        )
        url = self._path.url("git", f"/{self._path.name}.git")
        commands = (
            "init -q",
            "add large",
            "commit -qm large",
            f"push -q {url} HEAD",
            f"clone -q {url} clone",
            "-C clone rev-parse HEAD",
        )
        return [_text(self._run("git", *options, *command.split(), **author)) for command in commands]

    def postgres(self):
        address, port = self._path.address("postgres")
        script = b"""
            create temporary table numbers as select generate_series(1, 100000) as n;
            begin; delete from numbers; rollback;
            copy numbers to stdout;
        """
        options = ("-h", address, "-p", port, "-U", "postgres", "-v", "ON_ERROR_STOP=1")
        return _text(self._run(postgres.BIN / "psql", *options, stdin=script))

    def _redis(self, *arguments, stdin=b""):
        address, port = self._path.address("redis")
        return _text(self._run("redis-cli", "-e", "-h", address, "-p", port, *arguments, stdin=stdin))

    def redis(self):
        key = self._path.name
        return [
            self._redis("-x", "set", key, stdin=_LARGE),
            self._redis("get", key),
            self._redis("--pipe", stdin=b"PING\r\n" * 1000),
            self._redis("blpop", "empty", "2"),
        ]

    def source_address(self):
        """Return whether Redis sees the caller's address, which its replication uses."""
        caller = CLIENT_POD if self._path.name == "sidecars" else NODE
        return f" addr={caller}:" in self._redis("client", "info")

    def grpc(self):
        target = "ipv4:{}:{}".format(*self._path.address("grpc"))
        options = [("grpc.default_authority", self._path.authority("grpc")), ("grpc.enable_http_proxy", 0)]
        if self._path.is_public:
            channel = grpc.secure_channel(
                target, grpc.ssl_channel_credentials(self._ca_file.read_bytes()), options
            )
        else:
            channel = grpc.insecure_channel(target, options)
        with channel:
            return [
                _grpc_call(channel, messages) for messages in ([b"one"], [b"", _LARGE], [b"one", b"fail"])
            ]

    def chosen_requests(self):
        return {
            service: {name: self.send(service, request) for name, request in CHOSEN.items()}
            for service in ("echo", "guarded")
        }

    def generated_requests(self):
        return [self.send("echo", generate(seed)) for seed in range(100)]

    def send(self, service, request):
        connection = socket.create_connection(self._path.address(service), _HUNG_S)
        if self._path.is_public:
            connection = self._tls.wrap_socket(connection, server_hostname=self._path.host(service))
        headers = [("Host", self._path.authority(service)), *request.headers]
        start_line = f"{request.method} {request.target} HTTP/{request.version}"
        with connection, connection.makefile("rb") as stream, suppress(ConnectionError, ssl.SSLError):
            # The cork puts the FIN into the request's packet, so that no response can overtake it.
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, request.half_close)
            connection.sendall(wire.encode(start_line, headers, request.body, request.trailers))
            if request.half_close:
                socket.socket.shutdown(connection, socket.SHUT_WR)
            return _read_response(connection, stream, request)
        return {"status": 0}


def _read_response(connection, stream, request):
    response = _read_head(stream)
    if response["status"] == 101:
        connection.sendall(b"through the tunnel\n")
        return response | {"body": _text(stream.readline())}
    if request.method == "HEAD" or response["status"] in {0, 204, 304}:
        return response
    body, response["trailers"] = wire.read_body(stream, response["headers"], ends_at_close=True)
    return response | ({"request": json.loads(body)} if body.startswith(b"{") else {"body": _text(body)})


def _grpc_call(channel, messages):
    metadata = (("app-text", "a, b"), ("app-data-bin", b"\x00\xff"))
    call = channel.stream_stream("/test/Echo")(iter(messages), metadata=metadata, timeout=_HUNG_S)
    received = []
    with suppress(grpc.RpcError):
        received.extend(map(_text, call))
    return {
        "messages": received,
        "code": call.code().name,
        "details": call.details(),
        "headers": [(name, repr(value)) for name, value in call.initial_metadata()],
        "trailers": repr(call.trailing_metadata()),
    }
