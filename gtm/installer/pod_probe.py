# SPDX-License-Identifier: Apache-2.0
"""Sends test requests from inside a pod. It reads a JSON list of probes, and writes their results.

The installer passes this file to `python -c`. It imports only the standard library, because the pod may
run another version of gtm.
"""

import ctypes
import json
import os
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Any

OUTSIDE_VALIDITY = "outside its validity period"
_TIMEOUT_S = 10
_DATE_ERRORS = (9, 10)
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""
_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000040000000000")
"""A client's first bytes, with an empty SETTINGS frame (RFC 9113, 3.4)."""


def _request_gateway(probe: dict[str, Any]) -> str:
    """Return the HTTP status of a request over mutual TLS."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # The SPIFFE ID identifies the peer.
    context.load_verify_locations(cadata=probe["trust_bundle"])
    identity = Path(probe["identity_dir"])
    certificate, key = ("svid.pem", "key.pem") if (identity / "svid.pem").exists() else ("tls.crt", "tls.key")
    context.load_cert_chain(identity / certificate, identity / key)
    with (
        socket.create_connection((probe["host"], probe["port"]), _TIMEOUT_S) as connection,
        context.wrap_socket(connection, server_hostname=probe["server_name"]) as stream,
    ):
        peer: dict[str, Any] = stream.getpeercert() or {}
        if ("URI", probe["spiffe_id"]) not in peer.get("subjectAltName", ()):
            raise ConnectionError(f"the server is not {probe['spiffe_id']}")
        stream.sendall(f"GET {probe['path']} HTTP/1.1\r\nHost: {probe['server_name']}\r\n\r\n".encode())
        with HTTPResponse(stream) as response:
            response.begin()
            return str(response.status)


def _query_name_server(probe: dict[str, Any]) -> str:
    """Return the response to a DNS query over UDP. Both messages are hexadecimal."""
    family, _, _, _, address = socket.getaddrinfo(probe["host"], probe["port"], type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as connection:
        connection.settimeout(_TIMEOUT_S)
        connection.connect(address)
        connection.send(bytes.fromhex(probe["query"]))
        return connection.recv(65535).hex()


def _read_certificate(host: str, port: int, roots_pem: str) -> str:
    """Return a server's PEM certificate, or OUTSIDE_VALIDITY. OpenSSL checks the issuer and name first."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=roots_pem)
    try:
        with (
            socket.create_connection((host, port), _TIMEOUT_S) as connection,
            context.wrap_socket(connection, server_hostname=host) as stream,
        ):
            return ssl.DER_cert_to_PEM_cert(stream.getpeercert(binary_form=True) or b"")
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in _DATE_ERRORS:
            return OUTSIDE_VALIDITY
        raise


def _connect_to_etcd(probe: dict[str, Any]) -> None:
    """Wait for the server's first byte, because TLS 1.3 rejects a client only after the handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=probe["etcd_roots"])
    context.set_alpn_protocols(["h2"])
    # The key never reaches a disk. conda builds Python without `os.memfd_create`.
    with os.fdopen(ctypes.CDLL(None).memfd_create(b"identity", 0), "w") as identity:
        identity.write(probe["client_identity"])
        identity.flush()
        context.load_cert_chain(f"/proc/self/fd/{identity.fileno()}")
    with (
        socket.create_connection((probe["host"], probe["port"]), _TIMEOUT_S) as connection,
        context.wrap_socket(connection, server_hostname=probe["host"]) as stream,
    ):
        stream.sendall(_HTTP2_PREFACE)
        if not stream.recv(1):
            raise ConnectionError("the server closed the connection")


def _run_probe(probe: dict[str, Any]) -> dict[str, str]:
    try:
        if "etcd_roots" in probe:
            _connect_to_etcd(probe)
            return {"response": ""}
        if "certificate_roots" in probe:
            return {"response": _read_certificate(probe["host"], probe["port"], probe["certificate_roots"])}
        if "member" in probe:
            socket.create_connection((probe["host"], probe["port"]), _TIMEOUT_S).close()
            return {"response": ""}
        return {"response": _query_name_server(probe) if "query" in probe else _request_gateway(probe)}
    except (OSError, HTTPException, ValueError) as error:
        return {"error": str(error) or type(error).__name__}


if __name__ == "__main__":
    with ThreadPoolExecutor(32) as pool:
        json.dump(list(pool.map(_run_probe, json.loads(sys.stdin.readline()))), sys.stdout)
