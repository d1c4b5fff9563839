# SPDX-License-Identifier: Apache-2.0
"""TLS servers on loopback that imitate a federation partner's bundle endpoint, including a faulty one."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

Answer = Callable[[asyncio.StreamWriter], Awaitable[None]]
HOST = "localhost"


@dataclass
class BundleServer:
    """Responds to every request with `body`, or calls `answer` if it is set."""

    port: int = 0
    body: str = ""
    status: str = "200 OK"
    headers: dict[str, str] = field(default_factory=dict)
    answer: Answer | None = None
    requests: int = 0

    @property
    def url(self) -> str:
        """The bundle endpoint's URL."""
        return f"https://{HOST}:{self.port}/bundle"

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one request and close the connection."""
        try:
            await reader.readuntil(b"\r\n\r\n")
            self.requests += 1
            if self.answer is not None:
                await self.answer(writer)
            else:
                body = self.body.encode()
                headers = {"Content-Length": str(len(body)), "Connection": "close", **self.headers}
                lines = [f"HTTP/1.1 {self.status}", *(f"{name}: {value}" for name, value in headers.items())]
                writer.write("\r\n".join([*lines, "", ""]).encode() + body)
                await writer.drain()
        except ConnectionError, asyncio.IncompleteReadError, ssl.SSLError:
            pass  # the client disconnected
        finally:
            writer.close()


@asynccontextmanager
async def bundle_server(context: ssl.SSLContext, endpoint: BundleServer) -> AsyncIterator[BundleServer]:
    """Run the server with this TLS context."""
    server = await asyncio.start_server(endpoint.serve, "127.0.0.1", 0, ssl=context)
    endpoint.port = server.sockets[0].getsockname()[1]
    try:
        yield endpoint
    finally:
        server.close()


@dataclass(frozen=True)
class WebPki:
    """The PEM files of a Web PKI CA, and of one server certificate that it issued for HOST."""

    ca_certificate: Path
    certificate: Path
    key: Path

    def server(self) -> ssl.SSLContext:
        """Return the server's TLS context."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, self.key)
        return context

    def client(self) -> ssl.SSLContext:
        """Return a client TLS context that trusts only this CA."""
        return ssl.create_default_context(cafile=str(self.ca_certificate))


def make_web_pki(directory: Path, host: str = HOST) -> WebPki:
    """Create a CA and a certificate for `host`."""
    directory.mkdir(parents=True)
    root_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    root_name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "web root")])
    signs_certificates = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
    root = _builder(root_name, root_name, root_key, ca=True).add_extension(signs_certificates, critical=True)
    root = root.sign(root_key, hashes.SHA256())
    root_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(root_key.public_key())
    leaf = _builder(x509.Name([]), root_name, key, ca=False).add_extension(root_id, critical=False)
    leaf = leaf.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=True)
    pki = WebPki(directory / "root.pem", directory / "web.pem", directory / "web.key")
    pki.ca_certificate.write_bytes(root.public_bytes(Encoding.PEM))
    pki.certificate.write_bytes(leaf.sign(root_key, hashes.SHA256()).public_bytes(Encoding.PEM))
    pki.key.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return pki


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, *, ca: bool
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(minutes=5))
        .not_valid_after(now + timedelta(hours=2))
        .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
