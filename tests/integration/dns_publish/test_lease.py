# SPDX-License-Identifier: Apache-2.0
"""The publication lease, stored in a zone on BIND and Knot."""

import asyncio
from contextlib import closing, contextmanager
from dataclasses import replace

import dns.query
import dns.update
import pytest

from gtm.dns.publish.fencing import FleetWriter
from gtm.dns.publish.report import PublishFault
from gtm.dns.publish.zone_lease import ConflictingTakeover
from gtm.model.ids import Position
from gtm.model.lineage import Lineage, Takeover, descend_from
from tests.integration.dns_publish.servers import KEY, PROGRAMS, SECRET, ZONE, Primary
from tests.integration.dns_publish.test_servers import inputs, publication, put

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("kind", sorted(PROGRAMS))]

TO_EU, TO_US = inputs("web", eu=100), inputs("web", us=100)
EU, US = ["203.0.113.1", "203.0.113.2"], ["203.0.113.11"]
ONLY_WEB = {
    "allow-update { key gtm; }": f"update-policy {{ grant gtm subdomain web.{ZONE}. ANY; }}",
    "action: [transfer, update]": "action: [transfer, update]\n    update-owner: name\n"
    f"    update-owner-match: sub-or-equal\n    update-owner-name: [web.{ZONE}.]",
}


def takeover(site, *parents):
    epoch = 1 + max((parent.epoch for parent in parents), default=1)
    record = Takeover(id=f"{site}{epoch:014}", site=site, lost_sites=("ap",))
    return descend_from(parents, lineage_id=record.id, epoch=epoch, takeover=record, cluster_ids=(2**63,))


@contextmanager
def serving(kind, directory, config_edits=()):
    """Yield a server, and a function that returns a manager's target."""
    primary, config, secret = Primary(kind, directory), directory / "config", directory / "secret"
    for old, new in dict(config_edits).items():
        config.write_text(config.read_text().replace(old, new))
    secret.touch(0o600)
    secret.write_text(SECRET)

    def manager(name, address=primary.address, **state):
        target = publication(address, secret)
        writer = FleetWriter(
            name=name,
            process_nonce=name,
            has_quorum=True,
            lineage=Lineage(),
            position=Position(1, 10),
            last_operator_change=Position(1, 1),
        )
        target.act_for(replace(writer, **state))
        return target

    primary.start()
    try:
        yield primary, manager
    finally:
        primary.stop()


async def test_the_lease_goes_to_the_manager_with_a_quorum_or_the_latest_takeover(kind, tmp_path):
    with serving(kind, tmp_path) as (primary, manager):
        await primary.edit(("add", "*", 60, "TXT", '"v=spf1 -all"'))
        old, us_lineage, eu_lineage = manager("eu"), takeover("us"), takeover("eu")
        await put(old, TO_EU)
        assert (await put(manager("us", has_quorum=False), TO_US)).active_node == "eu"
        assert await primary.texts("web") == EU

        survivor = manager("us", lineage=us_lineage)
        await put(survivor, TO_US)
        with pytest.raises(PublishFault, match="Rejoin this site"):
            await put(old, TO_EU, recheck=True)
        for side in (manager("eu", lineage=eu_lineage), survivor):
            with pytest.raises(ConflictingTakeover):
                await put(side, TO_EU)
        assert await primary.texts("web") == US
        await put(manager("eu", lineage=takeover("eu", eu_lineage, us_lineage)), TO_EU)
        assert await primary.texts("web") == EU


async def test_the_server_rejects_a_manager_that_loses_the_lease_just_before_its_update(kind, tmp_path):
    def lose_lease():
        update = dns.update.UpdateMessage(ZONE, keyring=KEY)
        update.replace("prod._gtm-lease", 60, "TXT", "heritage=gtm,node=b,process=1,seconds=600,renewal=9")
        return dns.query.tcp(update, "127.0.0.1", timeout=90, port=primary.port).rcode() == 0

    with serving(kind, tmp_path) as (primary, manager):
        stalled = manager("eu")
        await put(stalled, TO_US)
        assert (await stalled.publish(TO_EU, may_write=lose_lease)).active_node == "b"
        assert await primary.texts("web") == US


async def test_a_manager_without_a_quorum_yields_to_a_release_that_ignores_the_lease(kind, tmp_path):
    with serving(kind, tmp_path) as (primary, manager):
        await put(manager("eu"), TO_EU)
        cut_off = manager("us", has_quorum=False, lineage=takeover("us"))
        await put(cut_off, TO_US)
        assert await primary.texts("web") == US
        await primary.edit(
            ("replace", "web", 60, "A", "192.0.2.66"),
            ("replace", "_gtm.web", 60, "TXT", "heritage=gtm,owner=prod,types=A+AAAA,version=3"),
        )
        with pytest.raises(PublishFault, match="a writer without the lease"):
            await put(cut_off, TO_EU)
        assert await primary.texts("web") == ["192.0.2.66"]


async def test_a_policy_that_forbids_the_lease_still_publishes_with_a_quorum(kind, tmp_path):
    with serving(kind, tmp_path, ONLY_WEB) as (primary, manager):
        elected = manager("eu")
        await put(elected, TO_EU)
        (finding,) = (await put(elected, TO_US)).findings
        assert f"prod._gtm-lease.{ZONE}" in finding
        with pytest.raises(PublishFault, match="etcd is unreachable"):
            await put(manager("us", has_quorum=False), TO_EU)
        assert await primary.texts("web") == US


async def cancel_after_response(primary, manager, loop_iterations):
    """Publish through a relay that cancels the publication just after the first response."""

    def cancel_after(iterations):
        if iterations:
            asyncio.get_running_loop().call_soon(cancel_after, iterations - 1)
        else:
            task.cancel()

    async def read_message(reader):
        length = await reader.readexactly(2)
        return length + await reader.readexactly(int.from_bytes(length))

    async def relay(reader, writer):
        server.close()  # A publication that misses its cancellation fails at its next request.
        primary_reader, primary_writer = await asyncio.open_connection("127.0.0.1", primary.port)
        with closing(writer), closing(primary_writer):
            primary_writer.write(await read_message(reader))
            writer.write(await read_message(primary_reader))
            cancel_after(loop_iterations)

    async with await asyncio.start_server(relay, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        task = asyncio.create_task(put(manager("eu", address), TO_EU))
        await asyncio.wait([task])
    return task


async def test_a_cancellation_that_arrives_with_a_response_stops_the_publication(kind, tmp_path):
    with serving(kind, tmp_path) as (primary, manager):
        for loop_iterations in range(6):  # The read completes in one of these iterations.
            assert (await cancel_after_response(primary, manager, loop_iterations)).cancelled()
        assert await primary.texts("web") == ["NXDOMAIN"]
