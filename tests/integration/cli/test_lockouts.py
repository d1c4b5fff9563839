# SPDX-License-Identifier: Apache-2.0
"""No command calls a port open while a policy locks its callers out."""

import pytest
from msgspec.structs import replace

from gtm.model.single_active import ActiveRecord, GateReport
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.integration.manager.stage import ADDRESSES, open_stage, running
from tests.support.command import Command
from tests.support.fleet_records import report
from tests.support.gateway_world import policy_document
from tests.support.lockouts import NAMESPACE, ORDERS, database, identity, policy
from tests.support.single_active_fleet import DB

pytestmark = pytest.mark.integration


async def test_a_lockout_is_reported_from_the_apply_until_the_fix(tmp_path):
    async with open_stage(tmp_path) as stage:
        documents = map(policy_document, (database("routing: {singleActive: manual}"), policy(NAMESPACE)))
        records = {keys.document(document.key): document for document in documents}
        records[keys.active(DB)] = ActiveRecord(cluster="eu", change_id="1")
        for name in ADDRESSES:
            gate = GateReport(change_id="1", is_open=name == "eu")
            sidecar_ports = (5432,) if name == "us" else ()
            records[keys.service_report(name, DB)] = replace(
                report(name), gate=gate, ports=(), sidecar_ports=sidecar_ports
            )
        await stage.store.commit((), [Put(key, codec.encode(record)) for key, record in records.items()])
        node = stage.node("m1", dns=None)
        gtm = Command(
            tmp_path, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory), COLUMNS="400"
        )

        async def apply(manifest):
            (tmp_path / "change.yaml").write_text(manifest)
            applied = await gtm("apply", "-f", str(tmp_path / "change.yaml"))
            assert applied.code == 0, applied.err
            await stage.settled(node)
            return applied.out + applied.err

        async with running(node):
            await stage.settled(node)
            assert "closes shop/db:5432" in await apply(identity(stage.pki))
            status = await gtm("status", "-o", "json")
            (incident,), (row,) = status.json()["incidents"], status.json()["single_active"]
            assert (status.code, incident["kind"]) == (1, "port-closed")
            assert row["state"] == "shop/db:5432 closed by AuthorizationPolicy/shop/db"
            explanation = (await gtm("explain", "shop/db")).out
            assert incident["summary"] in explanation
            assert "are open" not in explanation
            preview = await gtm("switchover", "shop/db", "--to", "us", "--dry-run")
            assert (preview.code, incident["summary"] in preview.out) == (0, True)

            await apply(policy(ORDERS))
            status = await gtm("status", "-o", "json")
            assert (status.code, status.json()["single_active"][0]["state"]) == (0, "open")

            # Only the standby has a sidecar.
            assert "at any server with a sidecar" in await apply(identity(stage.pki, enforce=False))
            status = await gtm("status", "-o", "json")
            assert (status.code, status.json()["single_active"][0]["state"]) == (1, "open")
            assert "closes shop/db:5432 in us" in status.out
            assert "are open" in (await gtm("explain", "shop/db")).out
            move = await gtm("switchover", "shop/db", "--to", "us", "--yes", "--reason", "test")
            assert move.code != 0
            assert "--force to move anyway" in move.out + move.err
