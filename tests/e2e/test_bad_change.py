# SPDX-License-Identifier: Apache-2.0
"""The example of docs/operations/changes.md, with real gateways, agents and managers."""

import asyncio

import pytest

from tests.e2e.world import MARKS, eventually

pytestmark = [*MARKS, pytest.mark.faults, pytest.mark.timeout(900)]

POLICY = """apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {namespace: shop, name: web-metrics}
spec:
  selector: {matchLabels: {app: web}}
  rules: [{to: [{operation: {paths: [/metrics]}}]}]
"""
_USUAL_CALLS = 120


async def test_a_policy_that_denies_every_call_is_named_and_undone(lab):
    results = []

    async def call_web():
        for _ in range(3600):
            results.append("HTTP 403" not in await lab.call("eu", "web.shop.global"))
            await asyncio.sleep(0.25)

    async def has_usual_traffic():
        return results[-_USUAL_CALLS:] == [True] * _USUAL_CALLS

    async def gtm(*arguments):
        ran = await lab.gtm(*arguments, stdin=POLICY, timeout_s=300)
        print(f"$ gtm {' '.join(arguments)}\n{ran.out}{ran.err}exit code {ran.code}")
        return ran

    async def is_named(remedy):
        return remedy in (await lab.gtm("status")).out

    async def make_and_undo_changes():
        await eventually(has_usual_traffic, "calls succeed")
        await gtm("apply", "-f", "-", "--reason", "allow Prometheus")
        audit = (await lab.gtm("audit", "-o", "json")).json()
        record = next(row["record"] for row in audit if row["why"] == "allow Prometheus")
        try:
            await eventually(lambda: is_named(f"gtm rollback {record}"), "an incident names the change")
        finally:
            await gtm("status")
        assert (await gtm("rollback", str(record), "--reason", "web returns 403")).code == 0
        await eventually(has_usual_traffic, "calls succeed again")

        start = len(results)
        ran = await gtm("apply", "-f", "-", "--undo-if-broken")
        assert ran.code == 4
        assert False in results[start:]
        assert all(results[-10:])
        print(f"{results[start:].count(False)} calls failed")
        assert "was undone" in (await gtm("status")).out
        await gtm("audit")
        assert "rolled back" in (await gtm("events")).out

    try:
        async with asyncio.TaskGroup() as tasks:
            calls = tasks.create_task(call_web())
            await make_and_undo_changes()
            calls.cancel()
    finally:
        # If this test fails, the policy must not break the next ones.
        await lab.gtm("delete", "AuthorizationPolicy", "shop/web-metrics")
