# SPDX-License-Identifier: Apache-2.0
"""Runs the commands that incidents suggest, as printed, through the real CLI, API and planner.

The manager runs no health checks, so each case stays in its state until a command changes it.
"""

import ast
import asyncio
import re
import shlex
import ssl
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp.test_utils import TestServer
from prometheus_client import CollectorRegistry
from typer.testing import CliRunner

from gtm.api.app import api_application
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.cli.app import app
from gtm.incidents.compute import compute_incidents
from gtm.manager.break_glass import BreakGlassBackend, FixedCallerAuthenticator
from gtm.routing.compute import compute_plan
from gtm.runtime.waiting import cancel_and_wait
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Delete, Put
from gtm.store.state_file import records_of
from tests.integration.manager.advice_cases import CASES, later
from tests.support.pki import make_pki
from tests.support.single_active_fleet import report_gates
from tests.support.waiting import until

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[3]
NEED_HOOKS = {"active-is-standby", "two-primaries"}
"""Their commands need agents that run hooks, so test_recovery_operators.py runs them."""
NEED_PEERS = {"name-servers-differ"}
"""Its command needs two `gtm up` nodes, so drills/test_peer_commands.py runs it."""
NEED_ETCD_USERS = {"agent-not-revoked", "agent-revoked", "agent-watches-open"}
"""Their commands need etcd's authentication, so identity/test_deleted_clusters.py runs them."""
NEED_VMS = {"root-exposed"}
"""Its command needs a fleet of VMs, so tests/vms/test_site_rotation.py runs it."""
NEED_UNDO = {"change-undone", "undo-failed"}
"""Their commands need a change that the managers watch, so test_undo.py runs them."""
TESTED_ELSEWHERE = {
    "closed-without-etcd",
    "etcd-member-down",
    "etcd-unreachable",
    "site-taken-over",
    "takeover-conflict",
}
"""Their commands operate on etcd's members, so tests/disaster runs them."""
WITHOUT_COMMAND = {"peer-differs", "etcd-space", "etcd-auth-disabled", "process-fault", "capacity-forecast"}
"""The search of the source finds these only because another text of their module has a command."""
COMMAND = re.compile(r"`gtm (?!apply`)([^`]+)`")
"""A bare `gtm apply` is no complete command, because only the user has the file."""
READ_ONLY = (
    "explain",
    "witnesses",
    "analyze",
    "audit",
    "doctor",
    "xds status",
    "rollout status",
    "recovery status",
)


def kinds_with_commands():
    """Find them in the source, so that a new kind cannot be forgotten."""
    manual = (ROOT / "docs/operations/incidents.md").read_text().partition("## Incident kinds")[2]
    first_column = " ".join(re.findall(r"(?m)^\|([^|]+)", manual.partition("\n## ")[0]))
    documented = set(re.findall(r"`([a-z-]+)`", first_column))
    for path in (ROOT / "gtm/incidents").glob("*.py"):
        module = ast.parse(path.read_text())
        for function in module.body:
            for call in (node for node in ast.walk(function) if isinstance(node, ast.Call)):
                fields = {keyword.arg: keyword.value for keyword in call.keywords}
                if "kind" not in fields or "next_step" not in fields:
                    yield from literals(call) & documented if COMMAND.search(ast.unparse(call)) else ()
                elif may_name_a_command(fields["next_step"], module):
                    yield from literals(fields["kind"]) or literals(function) & documented


def may_name_a_command(next_step, module):
    """A text that is built elsewhere can have any command of its module."""
    is_inline = isinstance(next_step, ast.Constant | ast.JoinedStr)
    text = ast.unparse(next_step if is_inline else module)
    return COMMAND.search(text) or "`{" in text or "{command" in text or re.search(r"\{_?advi[cs]e", text)


def literals(tree):
    return {node.value for node in ast.walk(tree) if isinstance(node, ast.Constant)}


def test_every_kind_that_suggests_a_command_has_a_case():
    kinds = set(kinds_with_commands()) - WITHOUT_COMMAND
    kinds -= TESTED_ELSEWHERE | NEED_HOOKS | NEED_PEERS | NEED_UNDO | NEED_ETCD_USERS | NEED_VMS
    assert kinds == {case.kind for case in CASES}


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    return make_pki(tmp_path_factory.mktemp("advice") / "pki", [])


async def catch_up(manager):
    revision = (await manager.store.list()).revision
    await until(lambda: manager.world.position.revision >= revision)


@asynccontextmanager
async def serving(case, pki):
    world, store = case.build(), MemoryStore()
    records = dict(records_of(world)) | {keys.CLOCK: float(world.clock)}
    await store.commit([], [Put(key, codec.encode(record)) for key, record in records.items()])
    manager = BreakGlassBackend(store)
    task = asyncio.create_task(manager.run())
    agents = asyncio.create_task(report_gates(store, list(world.heartbeats)))
    admin = FixedCallerAuthenticator(Caller(name="kim", role=Role.ADMIN, auth_method=AuthMethod.BREAK_GLASS))
    server = TestServer(api_application(manager, CollectorRegistry(), authenticator=admin))
    identity, context = pki.manager(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity.svid_path, identity.key_path)
    try:
        await catch_up(manager)
        await store.commit([], [Delete(key) for key in case.deleted_keys])
        await catch_up(manager)
        await server.start_server(ssl=context)
        environment = {"GTM_API": f"127.0.0.1:{server.port}", "GTM_IDENTITY": str(pki.operator().directory)}
        yield manager, CliRunner(env=environment)
    finally:
        await server.close()
        await cancel_and_wait(task, agents)
        await store.close()


def incidents_of(manager, kind):
    return [incident for incident in compute_incidents(manager.world, manager.plan) if incident.kind == kind]


def shares_after(world, seconds):
    plan = compute_plan(later(later(world, 0), seconds))[0]
    return {name: [route.weights for route in service.routes] for name, service in plan.services.items()}


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.kind)
async def test_the_advice_helps_and_changes_no_other_service(case, pki):
    async with serving(case, pki) as (manager, cli):
        before, incident = manager.world, incidents_of(manager, case.kind)[0]
        commands, output = COMMAND.findall(incident.next_step), ""
        assert commands
        if case.alternative is not None:
            commands = [commands[case.alternative]]
        for command in commands:
            # There is no terminal at which to answer the prompt.
            arguments = shlex.split(command) + (["--yes"] if command.startswith("recovery abort") else [])
            result = await asyncio.to_thread(cli.invoke, app, arguments, catch_exceptions=False)
            # A report exits with 1, 4 or 7 if it shows a problem.
            is_report = command.startswith(READ_ONLY) and result.stdout
            assert result.exit_code in ((0, 1, 4, 7) if is_report else (0,)), (command, result.output)
            output += result.stdout
            await catch_up(manager)
    assert case.shows in output
    if all(command.startswith(READ_ONLY) for command in commands):
        assert (manager.world.position, case.moves_to) == (before.position, "")
        return
    for seconds in (1, 120):
        old, new = shares_after(before, seconds), shares_after(manager.world, seconds)
        changed = {name for name in old if old[name] != new.get(name)}
        assert changed <= set(old if case.deleted_keys else incident.services)
    if case.moves_to:
        assert changed == set(incident.services)
        assert all(shares == {case.moves_to: 100} for name in changed for shares in new[name])
    else:
        assert not incidents_of(manager, case.kind)


async def test_a_process_below_the_minimum_version_stops_no_drain(pki):
    (case,) = [each for each in CASES if each.kind == "version-too-old"]
    async with serving(case, pki) as (manager, cli):
        assert incidents_of(manager, case.kind)
        result = await asyncio.to_thread(cli.invoke, app, ["drain", "us", "--reason", "maintenance"])
        assert result.exit_code == 0, result.output
        await catch_up(manager)
        assert [override.cluster for override in manager.world.overrides.values()] == ["us"]
