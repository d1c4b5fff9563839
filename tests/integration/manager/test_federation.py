# SPDX-License-Identifier: Apache-2.0
"""Two owners with managers of their own on one etcd: bundles go both ways, by both profiles, and stay
good."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from gtm.api.client import ApiClient
from gtm.federation.bundle import parse_bundle
from gtm.federation.record import parse_stored_bundle
from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import issue_identity
from gtm.identity.mtls.ssl_context import IdentityFiles, public_server_context
from gtm.identity.trust_bundle import Bundle, render_bundle
from gtm.model.errors import GtmError
from gtm.store import keys
from gtm.store.etcd.store import EtcdStore
from tests.integration.manager.stage import Node, Stage, running, started
from tests.support.bundle_server import BundleServer, bundle_server, make_web_pki
from tests.support.command import Command
from tests.support.etcd import patient_store
from tests.support.pki import cluster_trust_domain
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = [pytest.mark.integration, pytest.mark.own_etcd]

EU = cluster_trust_domain("eu")
ENDPOINT_ID = f"spiffe://{EU}/gtm/bundle/endpoint"
PARTNER_PREFIX = "/partner/v1/"


def endpoint_identity(stage: Stage) -> Path:
    """What all managers of the first owner show at their https_spiffe endpoints."""
    folder = stage.root / "endpoint"
    if not folder.exists():
        issue_identity(stage.pki.root / "authorities" / EU, "bundle", "endpoint", folder)
    return folder


def partner(stage: Stage) -> Node:
    """A manager of the other owner: another prefix in etcd, and no documents yet."""
    etcd = {"endpoints": list(stage.etcd.endpoints), "request_timeout": "1s", "prefix": PARTNER_PREFIX}
    return stage.node("m2", etcd=etcd, dns=None)


def document(url: str, bundle: str | None = None, **endpoint: str) -> str:
    """A Federation with eu's trust domain, as a person writes it."""
    spec: dict[str, Any] = {"trustDomain": EU, "bundleEndpoint": {"url": url, **endpoint}}
    if bundle is not None:
        spec["bundle"] = bundle
    head = {"apiVersion": "gtm.internal/v1alpha1", "kind": "Federation", "metadata": {"name": "acme"}}
    return yaml.safe_dump({**head, "spec": spec})


@asynccontextmanager
async def partners_store(stage: Stage) -> AsyncIterator[EtcdStore]:
    """The other owner's keys."""
    store = patient_store(stage.etcd.endpoints, prefix=PARTNER_PREFIX)
    try:
        yield store
    finally:
        await store.close()


async def kept(client: ApiClient) -> dict[str, Any]:
    """How eu's bundle stands at the other owner."""
    return next((row for row in await client.get("federations") if row["federation"] == "acme"), {})


async def test_bundles_arrive_by_both_profiles_and_every_command_works(stage: Stage) -> None:
    web, web_port, spiffe_port = make_web_pki(stage.root / "web"), free_port(), free_port()
    endpoints = [
        {"listen": f"127.0.0.1:{web_port}", "certificate": str(web.certificate), "key": str(web.key)},
        {"listen": f"127.0.0.1:{spiffe_port}", "identity": {"dir": str(endpoint_identity(stage))}},
    ]
    ours, theirs = stage.node("m1", dns=None, bundle_endpoints=endpoints), partner(stage)
    trust = {"SSL_CERT_FILE": str(web.ca_certificate)}
    gtm = Command(stage.root, GTM_API=theirs.api, GTM_IDENTITY=str(stage.pki.operator().directory), **trust)
    async with running(ours), started(theirs, env=trust), stage.client(theirs) as client:
        await stage.settled(ours, theirs)
        handed = (await stage.ask(ours, f"bundles/{EU}"))["bundle"]
        by_web = document(f"https://localhost:{web_port}/{EU}", profile="https_web")
        url = f"https://127.0.0.1:{spiffe_port}/{EU}"
        by_spiffe = document(url, handed, profile="https_spiffe", spiffeId=ENDPOINT_ID)
        for text in (by_web, by_spiffe):
            await client.post("documents", {"text": text})
            source = yaml.safe_load(text)["spec"]["bundleEndpoint"]["url"]

            async def arrived(source: str = source) -> bool:
                row = await kept(client)
                return (row.get("state"), row.get("source")) == ("good", source)

            await until_answered(arrived)
        row = await kept(client)
        assert (row["sequence"], row["alarm"]) == (parse_bundle(handed, EU).sequence, "")
        file = stage.root / "acme.yaml"
        file.write_text(f"{by_web}---\n{by_spiffe.replace('acme', 'acme-2')}")
        checked, refreshed, shown, printed = await asyncio.gather(
            gtm("federation", "check", "-f", str(file)),
            gtm("federation", "refresh", "acme", "--output", "json"),
            gtm("federation", "show"),
            gtm("federation", "bundle", EU, "--pem"),
        )
        assert (checked.code, checked.out.count("good")) == (0, 2), checked
        assert (refreshed.code, refreshed.json()[0]["state"]) == (0, "good"), refreshed
        assert (shown.code, EU in shown.out) == (0, True), shown
        assert printed.out.encode() == stage.pki.clusters["eu"].bundle().pem()
        await client.delete("documents", {"documents": [("Federation", "", "acme")]})
        async with partners_store(stage) as store:

            async def gone() -> bool:
                return not any(entry.key == keys.trust(EU) for entry in (await store.list()).entries)

            await until_answered(gone)


async def test_the_last_good_bundle_outlives_bad_answers_restarts_and_a_stale_first_one(stage: Stage) -> None:
    """https_spiffe that serves itself: the authority is replaced, so the document's bundle proves nothing
    more."""
    old = stage.pki.clusters["eu"].bundle()
    identity, folder = endpoint_identity(stage), stage.root / "next"
    new = Authority.create(folder, EU)
    both = Bundle(EU, (*old.x509_authorities, *new.bundle().x509_authorities), 20)
    server, theirs = BundleServer(body=render_bundle(both)), partner(stage)
    async with (
        bundle_server(public_server_context(IdentityFiles(identity)), server),
        partners_store(stage) as store,
    ):
        text = document(server.url, render_bundle(old), profile="https_spiffe", spiffeId=ENDPOINT_ID)
        async with running(theirs), stage.client(theirs) as client:
            await client.post("documents", {"text": text})

            async def has(sequence: int) -> bool:
                return (await kept(client)).get("sequence") == sequence

            await until_answered(lambda: has(20))
            issue_identity(folder, "bundle", "endpoint", identity)
            server.body = render_bundle(Bundle(EU, new.bundle().x509_authorities, 21))
            await client.post("federations/acme/refresh", {})
            assert await has(21)
            # An older answer, a revoked-looking one without keys, and silence change nothing.
            for body, status in ((render_bundle(both), "200 OK"), ("{}", "200 OK"), ("", "503 Busy")):
                server.body, server.status = body, status
                with pytest.raises(GtmError, match=r"older than|keys is missing|HTTP 503"):
                    await client.post("federations/acme/refresh", {})
                assert await has(21)
        server.body, server.status = render_bundle(Bundle(EU, new.bundle().x509_authorities, 22)), "200 OK"
        async with running(theirs), stage.client(theirs) as client:
            await client.post("federations/acme/refresh", {})
            assert (await kept(client))["sequence"] == 22
            # Revoking everything is the publisher's right: it is taken over, and told.
            server.body = render_bundle(Bundle(EU, (), 23))
            # If the fetch at startup gets this bundle first, nothing is left to authenticate the endpoint.
            with suppress(GtmError):
                await client.post("federations/acme/refresh", {})
            await until_answered(lambda: has(23))
            row = await kept(client)
            assert (row["state"], row["authorities"]) == ("revoked", 0)
            assert any("has no CA certificate" in alarm for alarm in (await client.get("status"))["alarms"])
        entries = {entry.key: entry.value for entry in (await store.list()).entries}
        stored = parse_stored_bundle(entries[keys.trust(EU)].decode(), EU)
        assert stored is not None
        assert (stored.source, stored.bundle.sequence) == (server.url, 23)
