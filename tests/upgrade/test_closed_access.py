# SPDX-License-Identifier: Apache-2.0
"""`gtm analyze --live` and `gtm fleet apply` find the access that would close, at a real older manager."""

import asyncio
import re
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import pytest_asyncio
import yaml
from typer.testing import CliRunner

from gtm import __version__
from gtm.cli.app import app
from gtm.cli.commands.fleet import apply as fleet_apply
from gtm.identity.ca.authority import Authority
from gtm.installer.fleet_api import FleetApi
from gtm.installer.installation import Installation
from gtm.installer.state import ClusterInstallState
from gtm.model.ids import ServiceKey
from gtm.model.report import ClusterProfile, GatewayStatus
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.manager.stage import open_stage, started
from tests.support.closed_access import CASES, accepted, edited, public_service, text_of, unlisted_ports
from tests.support.command import Command
from tests.support.records import report
from tests.upgrade.release import PREVIOUS, old_release

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

ONLY_IN_FILES = {"https-redirect", "removed-token"}
"""The previous release's store does not show these."""
STATUS = keys.gateway_status("eu", "egress")


class OldManager:
    def __init__(self, stage, node):
        self.stage, self.node, self.directory = stage, node, stage.root
        self._gtm = Command(stage.root, GTM_API=node.api, GTM_IDENTITY=str(stage.pki.operator().directory))

    def write(self, *manifests):
        path = self.directory / "manifests.yaml"
        path.write_text(text_of(*latest(manifests)))
        return str(path)

    async def apply(self, *manifests):
        """The manager's own loader and safety checks decide what it stores."""
        ran = await self._gtm("apply", "-f", self.write(*manifests), "--force", "--reason", "test")
        assert ran.code == 0, ran.out + ran.err
        await self.stage.settled(self.node)

    async def analyze(self, *manifests):
        """Return the exit code, and the resource of each cause."""
        files = ("-f", self.write(*manifests)) if manifests else ()
        ran = await self._gtm("analyze", "--live", *files, "-o", "json")
        assert ran.code in (0, 1), ran.err
        self.rows = [row for row in ran.json() if row["severity"] == "error"]
        found = [(re.search(r"accept-closed: ([\w-]+)", row["hint"]), row) for row in self.rows]
        return ran.code, sorted({(cause[1], row["document"]) for cause, row in found if cause})

    async def commit(self, *operations):
        await self.stage.store.commit((), operations)
        await self.stage.settled(self.node)


def latest(manifests):
    return {
        (each["kind"], *map(each["metadata"].get, ("namespace", "name"))): each for each in manifests
    }.values()


def affected(*cases):
    return [each for case in cases for each in (*case.others, case.affected)]


def exported(service, service_report):
    key = ServiceKey(service["metadata"]["namespace"], service["metadata"]["name"])
    return Put(keys.service_report("eu", key), codec.encode(service_report))


def named(causes):
    return sorted((cause, CASES[cause].name) for cause in causes)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running(tmp_path_factory):
    """eu has one gateway, with only an egress listener."""
    async with open_stage(tmp_path_factory.mktemp("old")) as stage:
        node = stage.node("m1", dns=None)
        await stage.store.commit((), [Put(keys.profile("eu"), codec.encode(ClusterProfile()))])
        async with started(node, env=old_release(PREVIOUS).environment):
            (status,) = await stage.settled(node)
            assert status["version"].startswith(PREVIOUS)
            yield OldManager(stage, node)


@pytest_asyncio.fixture(loop_scope="module")
async def old(running):
    """Start with every case, as the previous release stores it."""
    manifests = affected(*CASES.values())
    exports = (exported(each, report(4, 4)) for each in latest(manifests) if each["kind"] == "GlobalService")
    status = GatewayStatus(connected=True, denied_ports=(9080,), denied_services={"policy": ("shop/web",)})
    await running.commit(Put(STATUS, codec.encode(status)), *exports)
    await running.apply(*manifests)
    return running


FIXES = [fix for cause in sorted(CASES, reverse=True) for fix in CASES[cause].fixes]


async def test_analyze_names_each_resource_until_the_old_release_has_its_fix(old):
    assert await old.analyze() == (1, named(CASES.keys() - ONLY_IN_FILES))
    assert await old.analyze(*affected(*CASES.values())) == (1, named(CASES))
    assert all(row["file"] and row["line"] for row in old.rows)
    # The fleet runs the stored resources until the files are applied.
    assert await old.analyze(*FIXES) == (1, named(CASES.keys() - ONLY_IN_FILES))
    await old.apply(*FIXES)
    try:
        assert await old.analyze() == (0, []), old.rows
        assert await old.analyze(*affected(*CASES.values()), *FIXES) == (0, [])
        port = CASES["private-port"]
        assert await old.analyze(port.affected) == (1, named(["private-port"]))
    finally:
        await old.commit(Delete("config/gateway/missing/front"))


async def test_the_old_release_reads_a_status_with_denials(old):
    (row,) = await old.stage.ask(old.node, "gateways")
    assert (row["cluster"], row["gateway"]) == ("eu", "egress")


async def test_an_annotation_accepts_only_its_own_cause(old):
    kept = {"private-port", "caller-address"}
    await old.apply(
        *(
            accepted(case.affected, "other" if cause in kept else f"other, {cause}")
            for cause, case in CASES.items()
        )
    )
    assert await old.analyze() == (1, named(kept))


async def test_a_stored_selector_is_reported_although_the_file_has_it(old):
    case = CASES["gateway-selector"]
    assert "selector" in case.affected["spec"]["listeners"][0]["allowedRoutes"]["namespaces"]
    _, found = await old.analyze(case.affected)
    assert ("gateway-selector", case.name) in found


async def test_a_gateway_is_not_reported_if_gtm_forwards_nothing_to_its_service(old):
    case = CASES["gateway-restriction"]
    await old.apply(edited(public_service("mutual"), targets=[{"cluster": "fra", "address": "127.0.0.1"}]))
    await old.commit(Delete(keys.service_report("eu", ServiceKey("mutual", "web"))))
    _, found = await old.analyze(case.affected)
    assert found == named(CASES.keys() - ONLY_IN_FILES - {"gateway-restriction"})


async def test_without_gateways_only_the_ports_of_pods_close(old):
    await old.commit(Delete(STATUS))
    assert await old.analyze() == (0, []), old.rows
    case = unlisted_ports(
        Authority.create(old.directory / "mesh", "mesh.example.org").bundle().pem().decode()
    )
    await old.apply(*affected(case))
    try:
        assert await old.analyze() == (1, [("unlisted-ports", case.name)])
        await old.apply(*case.fixes)
        assert await old.analyze() == (0, []), old.rows
    finally:
        await old.commit(
            Delete("config/workloadidentity/_/default"), Delete("config/authorizationpolicy/pods/deny-all")
        )


@pytest.fixture
def upgrade(old, monkeypatch, tmp_path):
    """Run `gtm fleet apply` with the real manager, between a given survey of the clusters and the stages."""
    path = tmp_path / "fleet.yaml"
    path.write_text(
        yaml.safe_dump({"domain": "gtm.test", "clusters": [{"name": "eu", "region": "eu", "context": "eu"}]})
    )

    async def run(*flags, version=PREVIOUS, node=old.node):
        @asynccontextmanager
        async def connect():
            async with old.stage.client(node) as client:
                yield client

        async def survey(fleet, options):
            progress = fleet_apply.print_progress
            api = FleetApi(fleet=fleet, connect=connect, track_drain=None, progress=progress, timeout_s=5)
            state = ClusterInstallState(kube_system_uid="eu", workload_versions=frozenset({version}))
            return Installation(
                fleet=fleet,
                options=options,
                api=api,
                progress=progress,
                plan=SimpleNamespace(is_fleet_live=False),
                state_by_cluster={"eu": state},
                pending_removals=[],
            )

        def stop(*_):
            raise SystemExit("changes begin")

        monkeypatch.setattr(fleet_apply, "_check_and_show_plan", survey)
        monkeypatch.setattr(fleet_apply, "_confirm_plan", stop)
        ran = await asyncio.to_thread(
            partial(CliRunner().invoke, catch_exceptions=False),
            app,
            ["fleet", "apply", "-f", str(path), "--yes", *flags],
        )
        text = " ".join(ran.output.split())
        return "changes begin" if "changes begin" in text else ran.exit_code, text

    return run


async def test_an_upgrade_stops_until_each_cause_is_fixed_annotated_or_accepted(old, upgrade):
    causes = sorted(CASES.keys() - ONLY_IN_FILES)
    for flags in ((), ("--dry-run",), ("--force",)):
        code, text = await upgrade(*flags)
        assert code == 1, text
        assert "Nothing was changed" in text
        assert all(f"--accept {cause}" in text and CASES[cause].name in text for cause in causes)
    assert (await upgrade(version=__version__))[0] == "changes begin"

    fixed = [fix for cause in causes[2:] if cause != "missing-gateway" for fix in CASES[cause].fixes]
    await old.apply(accepted(CASES[causes[1]].affected, causes[1]), *reversed(fixed))
    code, text = await upgrade(f"--accept={causes[0]}")
    assert (code, re.findall(r"--accept ([\w-]+)", text)) == (1, ["missing-gateway"])
    flags = (f"--accept={causes[0]}", "--accept=missing-gateway")
    code, text = await upgrade(*flags)
    assert code == "changes begin"
    assert f"warning: {CASES[causes[0]].name}" in text
    assert (await upgrade(*flags, "--dry-run"))[0] == 0


async def test_silent_managers_stop_an_upgrade_unless_it_is_forced(old, upgrade):
    silent = old.stage.node("m2", dns=None)
    code, text = await upgrade(node=silent)
    assert (code, "--force upgrades without the check" in text) == (1, True)
    code, text = await upgrade("--force", node=silent)
    assert (code, "warning: cannot check" in text) == ("changes begin", True)
