# SPDX-License-Identifier: Apache-2.0
"""A command ends only the overrides that it names."""

import asyncio
import os
import sys

import pytest

from tests.integration.manager.stage import running
from tests.support.command import Command

pytestmark = pytest.mark.integration
BOTH = {"", "shop/web"}


async def drain_both_scopes(stage, node):
    await stage.settled(node)
    async with stage.client(node) as client:
        for service in BOTH - await scopes(stage, node):
            await client.post(
                "overrides", {"cluster": "eu", "action": "drain", "service": service, "reason": "r"}
            )
            await stage.settled(node)


async def scopes(stage, node):
    await stage.settled(node)
    return {row["service"] for row in await stage.ask(node, "overrides")}


async def test_options_select_the_scope(stage):
    node = stage.node("m1", dns=None)
    gtm = Command(stage.root, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))
    async with running(node):
        for command, code, kept in [
            ("undrain eu --cluster-wide", 0, {"shop/web"}),
            ("undrain eu --service web", 0, {""}),
            ("override clear eu --cluster-wide", 0, {"shop/web"}),
            ("override clear eu drain --service shop/web", 0, {""}),
            ("override switch --on eu --cluster-wide --reason r", 0, {"shop/web"}),
            ("override clear eu force-down --cluster-wide", 2, BOTH),
            ("undrain eu --service shop/typo", 2, BOTH),
            ("undrain eu --service=", 2, BOTH),
            ("undrain eu --service web --cluster-wide", 2, BOTH),
            ("undrain eu", 0, set()),
        ]:
            await drain_both_scopes(stage, node)
            result = await gtm(*command.split())
            assert (result.code, await scopes(stage, node)) == (code, kept), (command, result)
            for scope in BOTH - kept:
                assert f"\nended: drain of eu for {scope or 'all services'}" in result.out


async def test_a_terminal_is_asked_before_several_scopes_end(stage):
    node = stage.node("m1", dns=None)
    command = ["undrain", "eu", "--api", node.api, "--identity", stage.pki.operator().directory]
    async with running(node):
        await drain_both_scopes(stage, node)
        for answer, code, kept in [(b"n\n", 1, BOTH), (b"y\n", 0, set())]:
            keyboard, terminal = os.openpty()
            try:
                os.write(keyboard, answer)
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-m", "gtm.cli.app", *command, stdin=terminal
                )
                assert await asyncio.wait_for(process.wait(), 90) == code
            finally:
                os.close(keyboard)
                os.close(terminal)
            assert await scopes(stage, node) == kept
