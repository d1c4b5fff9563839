# SPDX-License-Identifier: Apache-2.0
"""Two owners, each with a whole fleet, follow docs/gateways/federation.md. Only the addresses differ."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
import yaml

from gtm.federation.bundle import parse_bundle
from gtm.identity.ca.authority import Authority
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.svid import chains_to_anchor, load_certificate, load_pem_chain
from gtm.identity.trust_bundle import Bundle
from gtm.model.document.federation import federated_server_name
from tests.integration.gateways.test_identity import client_context
from tests.integration.gateways.test_partners import status_of
from tests.integration.identity.owner import Owner, running_owner
from tests.support.bundle_server import make_web_pki
from tests.support.pki import pass_time
from tests.support.waiting import until, until_answered

pytestmark = [pytest.mark.integration, pytest.mark.faults, pytest.mark.asyncio(loop_scope="module")]

GUIDE = Path(__file__).parents[3] / "docs/gateways/federation.md"
ORDERS = "orders.shop.acme.global"
OWN = "orders.shop.global"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def owners(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[tuple[Owner, Owner]]:
    """Acme with cluster eu, Partner with cluster lab."""
    root = tmp_path_factory.mktemp("owners")
    web = make_web_pki(root / "web")
    acme = Owner(root / "acme", "acme.example", "eu", ("shop/orders", "shop/secret"), web)
    partner = Owner(root / "partner", "partner.example", "lab", ("desk/tickets", "back/ledger"), web)
    async with running_owner(acme), running_owner(partner):
        yield acme, partner


def document(name: str, owners: tuple[Owner, Owner], bundle: str = "") -> str:
    """Return a Federation from the guide, with these owners' addresses."""
    blocks = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.S)
    text: str = next(block for block in blocks if f"metadata: {{name: {name}}}" in block)
    acme, partner = owners
    for place, really in {
        "bundles.partner.example/": f"localhost:{partner.ports['web']}/",
        "bundles.acme.example:8444/": f"127.0.0.1:{acme.ports['spiffe']}/",
        "gw.acme.example:15443": acme.at("ingress"),
        '{"keys": [...]}': bundle.strip().replace("\n", "\n    "),
    }.items():
        text = text.replace(place, really)
    assert ".example:" not in text
    return text


async def agree(owners: tuple[Owner, Owner], **more: dict[str, Any]) -> None:
    """Follow the guide. `more` has additional `spec` fields for each resource."""
    acme, partner = owners
    handed = await acme.gtm("federation", "bundle", acme.trust_domain)
    assert handed.code == 0, handed
    for owner, name in ((acme, "partner"), (partner, "acme")):
        text = yaml.safe_load(document(name, owners, handed.out))
        text["spec"] |= more.get(name, {})
        await owner.apply(yaml.safe_dump(text), name)
    await partner.until_called(ORDERS, 200)


async def test_the_guides_commands_federate_two_fleets(owners: tuple[Owner, Owner]) -> None:
    """Each command has the exit code and the output that the guide describes."""
    acme, partner = owners
    file = acme.root / "first.yaml"
    file.write_text(document("partner", owners))
    checked = await acme.gtm("federation", "check", "-f", str(file))
    assert (checked.code, "good" in checked.out) == (0, True), checked
    await agree(owners)
    async with aiohttp.ClientSession() as session:
        url = f"http://{partner.at('egress')}/"
        async with session.get(url, headers={"Host": ORDERS}) as answer:
            assert answer.headers["x-gtm-cluster"] == "partner:acme"
            assert (await answer.json())["backend"] == "eu"
    for owner in owners:
        shown = await owner.gtm("federation", "show")
        assert shown.code == 0, shown


async def test_calls_work_in_both_directions_but_only_to_allowed_namespaces(
    owners: tuple[Owner, Owner],
) -> None:
    acme, partner = owners
    caller = f"spiffe://{acme.trust_domain}/gtm/gateway/eu"
    out = {
        "gateways": [partner.at("ingress")],
        "spiffeId": f"spiffe://{partner.trust_domain}/gtm/gateway/lab",
        "services": [{"namespace": "desk", "name": "tickets"}, {"namespace": "back", "name": "ledger"}],
    }
    open_to = [{"callers": [caller], "namespaces": ["desk"]}]
    await agree(owners, partner={"outbound": out}, acme={"inbound": open_to})
    await acme.until_called("tickets.desk.partner.global", 200)
    assert await acme.call("tickets.desk.partner.global") == (200, "lab")
    assert (await acme.call("ledger.back.partner.global"))[0] == 403
    assert await partner.call(ORDERS) == (200, "eu")
    assert (await partner.call("secret.shop.acme.global"))[0] == 404


async def test_a_pem_bundle_works_and_revoke_asks_before_it_closes_connections(
    owners: tuple[Owner, Owner],
) -> None:
    acme, partner = owners
    pem = (await partner.gtm("federation", "bundle", partner.trust_domain, "--pem")).out
    await agree(
        owners, partner={"bundle": f"subject=Partner\n{pem}".replace("\n", "\r\n"), "bundleEndpoint": None}
    )
    assert (await acme.gtm("federation", "refresh", "partner")).code == 0
    command = ("revoke", "Federation/partner", "--reason", "leaked root")
    unconfirmed = await acme.gtm(*command)
    assert unconfirmed.code != 0
    assert "pass --yes" in unconfirmed.err
    assert "can connect again" in " ".join(unconfirmed.out.split())
    assert "revoke-access" not in (await acme.gtm("audit")).out
    reader, writer = await asyncio.open_connection(
        *acme.at("ingress").split(":"),
        ssl=client_context(IdentityFiles(partner.identity("agent") / "gateway")),
        server_hostname=federated_server_name(partner.trust_domain),
    )
    writer.write(f"GET / HTTP/1.1\r\nHost: {OWN}\r\n\r\n".encode())
    assert b" 200 " in await reader.readline()
    await asyncio.sleep(
        5
    )  # Any change that the set-up caused has reached the gateway, so only the command can.
    confirmed = await acme.gtm(*command, "--yes")
    assert confirmed.code == 0, confirmed
    async with asyncio.timeout(45):  # Less than any idle timeout.
        await reader.read()
    writer.close()
    assert "revoke-access" in (await acme.gtm("audit")).out
    await partner.until_called(ORDERS, 200)
    deletion = await acme.gtm("delete", "Cluster/eu", "--dry-run")
    assert "`gtm revoke Cluster/eu`" in " ".join(deletion.out.split())


async def test_a_root_is_replaced_by_one_command_and_no_call_fails(owners: tuple[Owner, Owner]) -> None:
    """Connections last one second, so that handshakes happen throughout the rotation."""
    acme, partner = owners
    await agree(owners, partner={"reconnect": "1s"}, acme={"reconnect": "1s"})
    former = Authority.open(acme.authority).bundle().x509_authorities
    async with calling(partner, ORDERS) as answers:
        ran = await acme.gtm("ca", "rotate", str(acme.authority), "--root")
        assert ran.code == 0, ran
        await known_to(partner, Authority.open(acme.authority).bundle())
        pass_time(acme.authority)  # the new root signs
        await until(lambda: under(acme, Authority.open(acme.authority).bundle(), but=former), 60.0)
        pass_time(acme.authority)  # the former one has left
        left = Authority.open(acme.authority).bundle()
        assert set(left.x509_authorities).isdisjoint(former)
        await known_to(partner, left)
        enough = len(answers) + 50
        await until(lambda: len(answers) >= enough)
    assert set(answers) == {(200, "eu")}


def under(owner: Owner, bundle: Bundle, but: tuple[bytes, ...]) -> bool:
    """Return whether the certificate of the owner's gateways chains only to the new root."""
    new = [load_certificate(der) for der in bundle.x509_authorities if der not in but]
    files = IdentityFiles(owner.identity("agent") / "gateway")
    return chains_to_anchor(load_pem_chain(files.load().chain_pem), new)


async def known_to(owner: Owner, bundle: Bundle) -> None:
    """Wait until the owner has fetched exactly this bundle, ahead of its refresh interval."""

    async def so() -> bool:
        await owner.gtm("federation", "refresh", "acme")
        ran = await owner.gtm("federation", "bundle", bundle.trust_domain)
        return parse_bundle(ran.out, bundle.trust_domain).x509_authorities == bundle.x509_authorities

    await until_answered(so, 60.0)


@asynccontextmanager
async def calling(owner: Owner, host: str) -> AsyncIterator[list[tuple[int, str]]]:
    """Call the host continuously over persistent connections, and yield the results."""
    answers: list[tuple[int, str]] = []

    async def ask() -> None:
        async with aiohttp.ClientSession() as session:
            while True:
                answers.append(await owner.call(host, session))

    callers = [asyncio.create_task(ask()) for _ in range(3)]
    try:
        yield answers
    finally:
        for caller in callers:
            caller.cancel()
        await asyncio.gather(*callers, return_exceptions=True)


async def test_deleting_a_federation_closes_only_the_partners_connections(
    owners: tuple[Owner, Owner],
) -> None:
    acme, partner = owners
    await agree(owners)
    stream = await asyncio.open_connection(
        "127.0.0.1",
        acme.ports["ingress"],
        ssl=client_context(IdentityFiles(partner.identity("agent") / "gateway")),
        server_hostname=federated_server_name(partner.trust_domain),
    )
    async with calling(partner, ORDERS) as theirs, calling(acme, OWN) as own:
        await until(lambda: len(theirs) > 20)
        assert await status_of(stream, OWN) == 200
        assert set(theirs) == {(200, "eu")}
        ran = await acme.gtm("delete", "Federation", "partner")
        assert ran.code == 0, ran
        await until(lambda: theirs[-1][0] in {403, 503})
        assert await status_of(stream, OWN) in {403, None}
        async with asyncio.timeout(90):
            assert await stream[0].read() == b"", "the connection ends, whoever holds it open"
        await until(lambda: theirs[-1][0] == 503)
        assert set(own) == {(200, "eu")}
    stream[1].close()

    async def forgotten() -> bool:
        return (await acme.gtm("federation", "bundle", partner.trust_domain)).code != 0

    await until_answered(forgotten)
