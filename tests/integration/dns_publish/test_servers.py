# SPDX-License-Identifier: Apache-2.0
"""Publishing to BIND and Knot with signed, conditional updates, in a zone that has several owners."""

import asyncio
import io
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import dns.asyncquery
import dns.message
import dns.name
import dns.rdataclass
import dns.rdatatype
import dns.rdtypes.ANY.TSIG
import dns.renderer
import dns.tsig
import dns.update
import pytest

from gtm.dns.publish.desired import PublicationInputs
from gtm.dns.publish.report import Proposal, PublishFault
from gtm.dns.publish.rfc2136 import ServerPublication
from gtm.model.document import DnsPublicationSpec
from tests.integration.dns_publish.servers import KEY, PROGRAMS, SECRET, ZONE, Primary
from tests.support.dns import plan, route, service
from tests.support.dns_targets import targets

pytestmark = pytest.mark.integration


@pytest.fixture(params=sorted(PROGRAMS))
def primary(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Primary]:
    folder = tmp_path / "server"
    folder.mkdir()
    server = Primary(request.param, folder)
    server.start()
    yield server
    server.stop()


@pytest.fixture
def secret_file(tmp_path: Path) -> Path:
    path = tmp_path / "secret"
    path.write_text(f"{SECRET}\n")
    path.chmod(0o600)
    return path


def publication(
    address: str, secret: Path, *, owner: str = "prod", key: str = "gtm", **more: object
) -> ServerPublication:
    spec = DnsPublicationSpec.model_validate(
        {
            "zone": ZONE,
            "owner": owner,
            "rfc2136": {"server": address, "tsig": {"name": key, "secretFile": str(secret)}},
        }
        | more
    )
    assert spec.rfc2136
    return ServerPublication(spec, spec.rfc2136)


def inputs(*labels: str, **weights: int) -> PublicationInputs:
    """Services of these names, all with these weights."""
    routes = (route("", **(weights or {"eu": 60, "us": 40})),)
    services = {label: service(*routes, hosts=(f"{label}.{ZONE}",)) for label in labels}
    return PublicationInputs(plan=plan(5, **services))


async def put(one: ServerPublication, wanted: PublicationInputs, **options: bool) -> Proposal:
    return await one.publish(wanted, may_write=lambda: True, **options)


def actions(proposal: Proposal) -> dict[str, str]:
    return {line.name.partition(".")[0]: line.action for line in proposal.changes}


async def test_names_are_claimed_changed_emptied_and_withdrawn(primary: Primary, secret_file: Path) -> None:
    one = publication(primary.address, secret_file)
    assert actions(await put(one, inputs("web", "api"))) == {"web": "claim", "api": "claim"}
    assert await primary.texts("web") == ["203.0.113.1", "203.0.113.11", "203.0.113.2"]
    assert await primary.texts("web", "AAAA") == ["2001:db8:1::1"]
    assert await primary.texts("_gtm.web", "TXT") == [
        '"heritage=gtm,owner=prod,types=A+AAAA,version=1,service=shop/web"'
    ]
    assert actions(await put(one, inputs("web", "api", us=100))) == {"web": "change", "api": "change"}
    assert await primary.texts("web") == ["203.0.113.11"]
    assert await primary.texts("web", "AAAA") == []
    assert await put(one, inputs("web", "api", us=100)) == Proposal(written=True, owned=2)
    down = PublicationInputs(plan=plan(web=service(route(""), hosts=(f"web.{ZONE}",))))
    assert actions(await put(one, down)) == {"web": "change", "api": "withdraw"}
    assert await primary.texts("web") == [], "the name stays, so this is NODATA and not NXDOMAIN"
    assert await primary.texts("api") == ["NXDOMAIN"]
    assert await primary.texts("mail") == ["192.0.2.25"]


async def test_an_adopted_name_follows_its_service_until_its_deletion_is_confirmed(
    primary: Primary, secret_file: Path
) -> None:
    def with_typos(**weights: int) -> PublicationInputs:
        routes = route("", **weights)
        hosts = {"mail": "mial.exmaple.test", "web": f"wbe.{ZONE}"}
        return PublicationInputs(
            plan=plan(5, **{name: service(routes, hosts=(hosts[name],)) for name in hosts})
        )

    await put(publication(primary.address, secret_file, adopt=True), inputs("mail", "web", us=100))
    restarted = publication(primary.address, secret_file)
    proposal = await put(restarted, with_typos(us=100))
    assert [line.name for line in proposal.held] == list(proposal.following) == [f"mail.{ZONE}."]
    assert (await primary.texts("mail"), await primary.texts("web")) == (["203.0.113.11"], ["NXDOMAIN"])
    assert (await put(restarted, with_typos(eu=100))).held
    assert await primary.texts("mail") == ["203.0.113.1", "203.0.113.2"]
    await put(restarted, with_typos(eu=100), allow_mass_deletion=True)
    assert await primary.texts("mail") == ["NXDOMAIN"]


async def test_the_last_name_is_deleted_only_after_a_confirmation(
    primary: Primary, secret_file: Path
) -> None:
    one = publication(primary.address, secret_file)
    await put(one, inputs("web", us=100))
    other = PublicationInputs(plan=plan(5, api=service(route("", eu=100), hosts=("api.other.test",))))
    assert (await put(one, other)).held
    assert await primary.texts("web") == ["203.0.113.11"]
    await put(one, other, allow_mass_deletion=True)
    assert await primary.texts("web") == ["NXDOMAIN"]


async def test_a_dry_run_writes_nothing(primary: Primary, secret_file: Path) -> None:
    proposal = await put(publication(primary.address, secret_file), inputs("web"), dry_run=True)
    assert actions(proposal) == {"web": "claim"}
    assert proposal.changes[0].after[0] == "A 20 203.0.113.1"
    assert not proposal.written
    assert await primary.texts("web") == ["NXDOMAIN"]


async def test_foreign_names_are_untouched_and_only_unowned_names_can_be_adopted(
    primary: Primary, secret_file: Path
) -> None:
    test = publication(primary.address, secret_file, owner="test")
    await put(test, inputs("web", us=100))
    one = publication(primary.address, secret_file)
    proposal = await put(one, inputs("web", "mail", "api"))
    assert actions(proposal) == {"api": "claim"}
    assert sorted(text.partition(";")[0] for text in proposal.foreign) == [
        f"mail.{ZONE}.: has A records without an owner",
        f"web.{ZONE}.: belongs to owner test",
    ]
    assert await primary.texts("web") == ["203.0.113.11"]
    assert await primary.texts("mail") == ["192.0.2.25"]
    adopting = publication(primary.address, secret_file, adopt=True)
    assert actions(await put(adopting, inputs("web", "mail", "api"))) == {"mail": "claim"}
    assert "203.0.113.1" in await primary.texts("mail")


async def test_an_update_based_on_stale_data_is_rejected_and_recomputed(
    primary: Primary, secret_file: Path
) -> None:
    """Two managers of one owner each cache their last write. The server's prerequisites order them."""
    one, two = (publication(primary.address, secret_file) for _ in range(2))
    await put(one, inputs("web", us=100))
    await put(two, inputs("web", eu=100))
    assert actions(await put(one, inputs("web", us=50, eu=50))) == {"web": "change"}
    assert '"heritage=gtm,owner=prod,types=A+AAAA,version=3,service=shop/web"' in await primary.texts(
        "_gtm.web", "TXT"
    )
    # What was free when it was looked at is another owner's by now: a prerequisite of the update fails.
    await primary.edit(("add", "_gtm.api", 60, "TXT", '"heritage=gtm,owner=test,types=A,version=1"'))
    proposal = await put(one, inputs("web", "api", us=50, eu=50))
    assert "belongs to owner test" in proposal.foreign[0]
    assert await primary.texts("api") == []


async def test_a_name_taken_by_another_owner_does_not_block_the_other_names(
    primary: Primary, secret_file: Path
) -> None:
    one = publication(primary.address, secret_file)
    await put(one, inputs("a", "b", "c", us=100))
    await primary.edit(("replace", "_gtm.b", 60, "TXT", '"heritage=gtm,owner=test,types=A,version=1"'))
    proposal = await put(one, inputs("a", "b", "c", eu=100))
    assert "belongs to owner test" in proposal.foreign[0]
    assert await primary.texts("a") == await primary.texts("c") == ["203.0.113.1", "203.0.113.2"]
    assert await primary.texts("b") == ["203.0.113.11"]


async def test_a_recheck_reverts_an_external_change_to_an_owned_name(
    primary: Primary, secret_file: Path
) -> None:
    one = publication(primary.address, secret_file)
    await put(one, inputs("web", us=100))
    await primary.edit(("replace", "web", 60, "A", "192.0.2.66"), ("add", "new", 60, "A", "192.0.2.67"))
    assert await put(one, inputs("web", us=100)) == Proposal(written=True, owned=1)
    assert actions(await put(one, inputs("web", us=100), recheck=True)) == {"web": "change"}
    assert await primary.texts("web") == ["203.0.113.11"]
    assert await primary.texts("new") == ["192.0.2.67"]
    assert not (await put(one, inputs("web", us=100), recheck=True)).changes


async def test_a_mass_withdrawal_is_held_until_it_is_forced(primary: Primary, secret_file: Path) -> None:
    one = publication(primary.address, secret_file)
    await put(one, inputs("a", "b", "c", "d", "e"))
    proposal = await put(one, inputs("e", us=100))
    assert [line.name[0] for line in proposal.held] == ["a", "b", "c", "d"]
    assert actions(proposal) == {"e": "change"}
    assert await primary.texts("a")
    assert len((await put(one, inputs("e", us=100), allow_mass_deletion=True)).changes) == 4
    assert await primary.texts("a") == ["NXDOMAIN"]


async def test_a_change_larger_than_one_batch_is_published_completely(
    primary: Primary, secret_file: Path
) -> None:
    names = [f"n{number}" for number in range(90)]
    one = publication(primary.address, secret_file)
    assert len((await put(one, inputs(*names))).changes) == 90
    assert await primary.texts("n89") == ["203.0.113.1", "203.0.113.11", "203.0.113.2"]


async def test_tsig_key_errors_name_the_cause_without_the_secret(
    primary: Primary, secret_file: Path, tmp_path: Path
) -> None:
    other = tmp_path / "other"
    other.touch(0o600)
    for secret, key, reason in (
        (secret_file, "nobody", "BADKEY"),
        (other, "gtm", "BADSIG"),
    ):
        other.write_text("bm90IHRoZSBzZWNyZXQ=")
        with pytest.raises(PublishFault, match=reason) as caught:
            await put(publication(primary.address, secret, key=key), inputs("web"))
        assert "bm90" not in str(caught.value)
    other.write_text("")
    for path, reason in ((other, "is empty"), (tmp_path / "none", "missing")):
        with pytest.raises(PublishFault, match=reason):
            await put(publication(primary.address, path), inputs("web"))
    await asyncio.to_thread(other.chmod, 0o644)
    with pytest.raises(PublishFault, match="is too permissive"):
        await put(publication(primary.address, other), inputs("web"))
    unsigned = publication(primary.address, secret_file, rfc2136={"server": primary.address})
    with pytest.raises(PublishFault, match=r"REFUSED|NOTAUTH"):
        await put(unsigned, inputs("web"))


async def test_a_changed_key_file_in_tsig_keygen_format_is_reloaded(
    primary: Primary, secret_file: Path
) -> None:
    one = publication(primary.address, secret_file)
    await asyncio.to_thread(secret_file.write_text, "AAAA")
    with pytest.raises(PublishFault, match="BADSIG"):
        await put(one, inputs("web"))
    text = f'key "gtm" {{\n\talgorithm hmac-sha256;\n\tsecret "{SECRET}";\n}};\n'
    await asyncio.to_thread(secret_file.write_text, text)
    assert (await put(one, inputs("web"))).written


async def test_a_zone_that_the_server_does_not_serve_is_an_error(primary: Primary, secret_file: Path) -> None:
    with pytest.raises(PublishFault, match=r"NOTAUTH|REFUSED"):
        await put(publication(primary.address, secret_file, zone="example.net"), inputs("web"))


async def test_an_unreachable_server_is_reported_and_updated_after_it_recovers(
    primary: Primary, secret_file: Path
) -> None:
    one = publication(primary.address, secret_file)
    await put(one, inputs("web", us=100))
    primary.stop()
    with pytest.raises(PublishFault, match="can't be reached"):
        await put(one, inputs("web", eu=100))
    primary.start()
    assert actions(await put(one, inputs("web", eu=100))) == {"web": "change"}
    assert await primary.texts("web") == ["203.0.113.1", "203.0.113.2"]


async def test_a_manager_that_lost_leadership_writes_nothing(primary: Primary, secret_file: Path) -> None:
    with pytest.raises(PublishFault, match="another manager"):
        await publication(primary.address, secret_file).publish(inputs("web"), may_write=lambda: False)
    assert await primary.texts("web") == ["NXDOMAIN"]


async def test_clock_skew_is_reported_as_badtime(primary: Primary, secret_file: Path) -> None:
    """RFC 8945 section 5.2.3. The relay signs each message again, with a time one hour in the past."""
    async with signing_in_the_past(primary.port) as port:
        with pytest.raises(PublishFault, match="BADTIME"):
            await put(publication(f"127.0.0.1:{port}", secret_file), inputs("web"))


@asynccontextmanager
async def signing_in_the_past(target: int) -> AsyncIterator[int]:
    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        wire = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
        answers, questions = await asyncio.open_connection("127.0.0.1", target)
        old = _signed(dns.message.from_wire(wire, keyring=KEY))
        questions.write(len(old).to_bytes(2, "big") + old)
        writer.write(await answers.readexactly(2) + await answers.read(65535))
        questions.close()
        writer.close()

    server = await asyncio.start_server(relay, "127.0.0.1", 0)
    async with server:
        yield server.sockets[0].getsockname()[1]


def _signed(message: dns.message.Message) -> bytes:
    """Return the message with its TSIG record replaced by one from an hour ago."""
    library: Any = dns  # these functions of it have no types
    message.tsig = None
    plain = message.to_wire()
    renderer = library.renderer.Renderer(message.id, int(message.flags))
    renderer.output = io.BytesIO()
    renderer.output.write(plain)
    renderer.counts = [int.from_bytes(plain[at : at + 2], "big") for at in (4, 6, 8, 10)]
    renderer.section = 3
    empty = library.rdtypes.ANY.TSIG.TSIG(
        dns.rdataclass.ANY, dns.rdatatype.TSIG, KEY.algorithm, 0, 300, b"", message.id, 0, b""
    )
    tsig, _ = library.tsig.sign(plain, KEY, empty, int(time.time()) - 3600)
    renderer._write_tsig(tsig, KEY.name)
    return bytes(renderer.get_wire())


async def test_a_name_changes_between_addresses_and_a_cname(primary: Primary, secret_file: Path) -> None:
    one = publication(primary.address, secret_file)
    hosts = (f"web.{ZONE}", f"*.apps.{ZONE}", ZONE)
    for cluster in ("nyc", "cdn", "nyc"):
        wanted = PublicationInputs(plan=plan(web=targets(*hosts, **{cluster: 100})))
        proposal = await put(one, wanted)
        for name in ("web", "a.b.apps"):
            if cluster == "cdn":
                assert await primary.texts(name, "CNAME") == ["shop.cdn.test."]
            else:
                assert await primary.texts(name) == ["192.0.2.21"]
                assert await primary.texts(name, "AAAA") == ["2001:db8::21"]
        assert len(proposal.findings) == (cluster == "cdn"), "the apex cannot be flattened"
        assert not (await put(one, wanted)).changes
    other = publication(primary.address, secret_file, owner="other")
    await put(other, PublicationInputs(plan=plan(a=targets(f"x.{ZONE}", nyc=100))))
    update = dns.update.UpdateMessage(ZONE, keyring={dns.name.from_text("gtm"): KEY})
    update.add("x", 60, "TXT", "added by hand")
    host, port = primary.address.split(":")
    await dns.asyncquery.tcp(update, host, 60, int(port))
    fresh = publication(primary.address, secret_file, owner="other")
    proposal = await put(fresh, PublicationInputs(plan=plan(a=targets(f"x.{ZONE}", cdn=100))))
    assert "needs a CNAME, but has TXT records" in proposal.foreign[0]
    assert await primary.texts("x") == ["192.0.2.21"]
