# SPDX-License-Identifier: Apache-2.0
"""Fetching trust bundles from real TLS servers, including misbehaving ones."""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from gtm.federation.endpoint import ReloadingWebContext, bundle_application
from gtm.federation.fetch import BundleEndpointConfig, FetchFailed, fetch_bundle
from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import issue_identity
from gtm.identity.mtls.ssl_context import IdentityFiles, public_server_context
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.trust_bundle import Bundle
from tests.support.bundle_server import BundleServer, WebPki, bundle_server, make_web_pki
from tests.support.tls_site import serving

pytestmark = pytest.mark.integration

THEIRS = "partner.example.org"
ID = SpiffeId.parse(f"spiffe://{THEIRS}/gtm/bundle/endpoint")


@pytest.fixture(scope="module")
def theirs(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    """A partner's CA."""
    return Authority.create(tmp_path_factory.mktemp("theirs") / "ca", THEIRS)


@pytest.fixture(scope="module")
def web(tmp_path_factory: pytest.TempPathFactory) -> WebPki:
    """The PKI that stands in for the public CAs."""
    return make_web_pki(tmp_path_factory.mktemp("web") / "pki")


@pytest.fixture(scope="module")
def endpoint_identity(theirs: Authority, tmp_path_factory: pytest.TempPathFactory) -> IdentityFiles:
    """The SVID that the endpoint presents with the https_spiffe profile."""
    folder = tmp_path_factory.mktemp("endpoint") / "identity"
    issue_identity(theirs.directory, "bundle", "endpoint", folder)
    return IdentityFiles(folder)


def at(
    server: BundleServer, spiffe_id: SpiffeId | None = None, *, follow: bool = True
) -> BundleEndpointConfig:
    """Return the server's endpoint configuration, as in a Federation."""
    return BundleEndpointConfig(
        trust_domain=THEIRS, url=server.url, spiffe_id=spiffe_id, follow_redirects=follow
    )


async def refused(
    endpoint: BundleEndpointConfig, proof: Bundle | None, web: WebPki, within_s: float = 45.0
) -> str:
    """Return the error of a fetch that must fail."""
    with pytest.raises(FetchFailed) as caught:
        await fetch_bundle(endpoint, proof, web_context=web.client(), timeout_s=within_s)
    return str(caught.value)


async def test_each_profile_fetches_from_gtms_endpoint_and_rejects_the_others_certificate(
    theirs: Authority, web: WebPki, endpoint_identity: IdentityFiles
) -> None:
    """SPIFFE Federation 5.1 and 5.2."""
    bundle = Bundle(THEIRS, theirs.bundle().x509_authorities, 7, 300)
    application = bundle_application(lambda: {THEIRS: bundle})
    async with (
        serving(application, ReloadingWebContext(web.certificate, web.key)) as web_port,
        serving(application, public_server_context(endpoint_identity)) as spiffe_port,
    ):
        url = f"https://localhost:{web_port}/{THEIRS}"
        assert (
            await fetch_bundle(BundleEndpointConfig(trust_domain=THEIRS, url=url), web_context=web.client())
            == bundle
        )
        # Host names mean nothing by https_spiffe: 127.0.0.1 stands in no certificate.
        url = f"https://127.0.0.1:{spiffe_port}/{THEIRS}"
        endpoint = BundleEndpointConfig(trust_domain=THEIRS, url=url, spiffe_id=ID)
        assert await fetch_bundle(endpoint, theirs.bundle()) == bundle
        missing = BundleEndpointConfig(
            trust_domain="other.example", url=f"https://localhost:{web_port}/other.example"
        )
        assert "HTTP 404" in await refused(missing, None, web)
        # Each profile refuses what the other would take: there is no way back to the easier one.
        crossed = BundleEndpointConfig(
            trust_domain=THEIRS, url=f"https://localhost:{web_port}/{THEIRS}", spiffe_id=ID
        )
        assert "certificate" in await refused(crossed, theirs.bundle(), web)
        crossed = BundleEndpointConfig(trust_domain=THEIRS, url=f"https://localhost:{spiffe_port}/{THEIRS}")
        assert "certificate" in await refused(crossed, None, web)


async def _hang(_writer: asyncio.StreamWriter) -> None:
    await asyncio.Event().wait()


async def _drip(writer: asyncio.StreamWriter) -> None:
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{")
    while True:
        writer.write(b" ")
        await writer.drain()
        await asyncio.sleep(0.05)


async def _flood(writer: asyncio.StreamWriter) -> None:
    """Send 100 MB, if the client keeps reading."""
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 104857600\r\n\r\n")
    for _ in range(1600):
        writer.write(b" " * 65536)
        await writer.drain()


@pytest.mark.parametrize(
    ("server", "reason"),
    [
        (BundleServer(answer=_hang), "no complete response within"),
        (BundleServer(answer=_drip), "no complete response within"),
        (BundleServer(answer=_flood), "larger than"),
        (BundleServer(status="500 Internal Server Error"), "HTTP 500"),
        (BundleServer(status="204 No Content"), "HTTP 204"),
        (BundleServer(body="{}"), "keys is missing"),
        (BundleServer(body="<html>"), "not JSON"),
        (BundleServer(body='{"keys": [], "keys": []}'), "duplicate member"),
        (BundleServer(body="[" * 100_000), "nested too deeply"),
        (BundleServer(status="302 Found"), "not a plain https URL"),
        (
            BundleServer(status="302 Found", headers={"Location": "http://localhost/"}),
            "not a plain https URL",
        ),
        (
            BundleServer(status="302 Found", headers={"Location": "https://a:b@localhost/"}),
            "not a plain https URL",
        ),
        (
            BundleServer(status="307 Temporary Redirect", headers={"Location": "/again"}),
            "more than 3 redirects",
        ),
    ],
)
async def test_a_slow_oversized_or_malformed_response_is_rejected(
    web: WebPki, server: BundleServer, reason: str
) -> None:
    """SPIFFE Federation 7: time, size, depth and form are bounded."""
    async with bundle_server(web.server(), server):
        assert reason in await refused(at(server), None, web, within_s=0.5 if "within" in reason else 45)


async def test_a_redirect_target_is_authenticated_like_the_endpoint_and_not_cached(
    theirs: Authority, web: WebPki, endpoint_identity: IdentityFiles, tmp_path: Path
) -> None:
    """SPIFFE Federation 5.1."""
    stranger = make_web_pki(tmp_path / "stranger")
    async with AsyncExitStack() as stack:

        async def server(context: ssl.SSLContext, made: BundleServer) -> BundleServer:
            return await stack.enter_async_context(bundle_server(context, made))

        there = await server(web.server(), BundleServer(body=theirs.bundle_json()))
        elsewhere = await server(stranger.server(), BundleServer(body=theirs.bundle_json()))
        first = await server(web.server(), BundleServer(status="302 Found", headers={"Location": there.url}))
        for _ in range(2):
            assert await fetch_bundle(at(first), web_context=web.client()) == theirs.bundle()
        assert (first.requests, there.requests) == (2, 2)
        assert "does not allow redirects" in await refused(at(first, follow=False), None, web)
        first.headers = {"Location": elsewhere.url}
        assert "certificate" in await refused(at(first), None, web)
        assert elsewhere.requests == 0
        # By https_spiffe the same ID must answer there: a certificate of the web isn't enough.
        spiffe = await server(
            public_server_context(endpoint_identity),
            BundleServer(status="302 Found", headers={"Location": there.url}),
        )
        assert "certificate" in await refused(at(spiffe, ID), theirs.bundle(), web)


def _wrong_id(theirs: Authority, folder: Path) -> tuple[Path, Authority]:
    return theirs.directory, theirs


def _wrong_authority(theirs: Authority, folder: Path) -> tuple[Path, Authority]:
    return folder / "impostor", Authority.create(folder / "impostor", THEIRS)


def _wrong_domain(theirs: Authority, folder: Path) -> tuple[Path, Authority]:
    return folder / "other", Authority.create(folder / "other", "other.example.org")


@pytest.mark.parametrize("make", [_wrong_id, _wrong_authority, _wrong_domain])
async def test_https_spiffe_rejects_an_endpoint_without_the_configured_identity(
    theirs: Authority,
    web: WebPki,
    tmp_path: Path,
    make: Callable[[Authority, Path], tuple[Path, Authority]],
) -> None:
    """SPIFFE Federation 5.2.2, X509-SVID 5."""
    authority, _ = make(theirs, tmp_path)
    name = "another" if make is _wrong_id else "endpoint"
    issue_identity(authority, "bundle", name, tmp_path / "identity")
    context = public_server_context(IdentityFiles(tmp_path / "identity"))
    async with bundle_server(context, BundleServer(body=theirs.bundle_json())) as server:
        endpoint = at(server, ID)
        assert "certificate" in await refused(endpoint, theirs.bundle(), web)
        assert "no bundle for" in await refused(endpoint, None, web)
        assert "no bundle for" in await refused(endpoint, Bundle(THEIRS, ()), web)
        assert server.requests == 0


async def test_the_endpoint_loads_a_renewed_web_certificate_and_ignores_a_broken_one(
    theirs: Authority, web: WebPki, tmp_path: Path
) -> None:
    old, new = make_web_pki(tmp_path / "old"), make_web_pki(tmp_path / "new")
    context = ReloadingWebContext(old.certificate, old.key)
    async with bundle_server(context, BundleServer(body=theirs.bundle_json())) as server:
        await fetch_bundle(at(server), web_context=old.client())
        old.certificate.write_text("cut off")
        await fetch_bundle(at(server), web_context=old.client())
        old.key.write_bytes(new.key.read_bytes())
        old.certificate.write_bytes(new.certificate.read_bytes())
        await fetch_bundle(at(server), web_context=new.client())
