# SPDX-License-Identifier: Apache-2.0
"""`gtm analyze --live` and `gtm fleet apply` find the access that would close, at a real older manager."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import pytest_asyncio
import yaml
from typer.testing import CliRunner

from gtm import __version__
from gtm.api import upgrade_check
from gtm.cli.app import app
from gtm.cli.commands.fleet import apply as fleet_apply
from gtm.identity.ca.authority import Authority
from gtm.installer.fleet_api import FleetApi
from gtm.installer.installation import Installation
from gtm.installer.state import ClusterInstallState
from gtm.model.ids import ServiceKey
from gtm.model.report import ClusterProfile, GatewayStatus
from gtm.model.world import World
from gtm.policy.closed_access.released import ENFORCED_CAUSES
from gtm.store import codec, keys
from gtm.store.protocol import Delete, Put
from tests.integration.manager.stage import open_stage, started
from tests.support.closed_access import CASES, accepted, edited, public_service, text_of, unlisted_ports
from tests.support.command import Command
from tests.support.records import report
from tests.unit.incidents.test_closed_access import stored
from tests.upgrade.release import PREVIOUS, old_release

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

EXAMPLES = {"caller-address", "gateway-restriction", "private-port", "private-route", "unlisted-ports"}
"""The tests treat these causes as new too, so that they cover the check in a release that adds no cause."""
NEW_CASES = {cause: case for cause, case in CASES.items() if cause not in ENFORCED_CAUSES - EXAMPLES}
STATUS = keys.gateway_status("eu", "egress")


class OldManager:
    def __init__(self, stage, node):
        self.stage, self.node, self.directory = stage, node, stage.root
        self._environment = {"GTM_API": node.api, "GTM_IDENTITY": str(stage.pki.operator().directory)}
        self._gtm = Command(stage.root, **self._environment)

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
        ran = await invoke("analyze", "--live", *files, "-o", "json", env=self._environment)
        assert ran.exit_code in (0, 1), ran.output
        self.findings = json.loads(ran.stdout)
        self.rows = [row for row in self.findings if row["severity"] == "error"]
        found = [(re.search(r"accept-closed: ([\w-]+)", row["hint"]), row) for row in self.rows]
        return ran.exit_code, sorted({(cause[1], row["document"]) for cause, row in found if cause})

    async def store(self, *manifests):
        """Write to etcd, because an earlier release may have stored what the manager now rejects."""
        documents = stored(World(), *latest(manifests)).documents
        await self.commit(*(Put(keys.document(key), codec.encode(each)) for key, each in documents.items()))

    async def commit(self, *operations):
        await self.stage.store.commit((), operations)
        await self.stage.settled(self.node)


async def invoke(*arguments, **options):
    return await asyncio.to_thread(CliRunner().invoke, app, arguments, catch_exceptions=False, **options)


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
async def old(running, monkeypatch):
    """Start with every case, as the previous release stores it."""
    monkeypatch.setattr(upgrade_check, "ENFORCED_CAUSES", ENFORCED_CAUSES - EXAMPLES)
    manifests = affected(*CASES.values())
    exports = (exported(each, report(4, 4)) for each in latest(manifests) if each["kind"] == "GlobalService")
    await running.commit(Put(STATUS, codec.encode(GatewayStatus(connected=True))), *exports)
    await running.store(*manifests)
    return running


def accepted_cases(causes):
    return [accepted(CASES[cause].affected, cause) for cause in causes]


async def test_the_enforced_causes_are_those_in_the_previous_releases_manual():
    page = (old_release().root / "docs/operations/security.md").read_text()
    section = page.partition("## Closed access")[2].partition("\n## ")[0]
    documented = set(re.findall(r"^\| `([\w-]+)`", section, re.MULTILINE))
    assert documented - {"invalid-filter"} == ENFORCED_CAUSES  # only an upgrade reported that cause


async def test_a_closure_that_the_old_release_enforces_stays_a_warning(old, upgrade, monkeypatch):
    monkeypatch.setattr(upgrade_check, "ENFORCED_CAUSES", ENFORCED_CAUSES)
    await old.store(*accepted_cases(CASES.keys() - ENFORCED_CAUSES))
    assert (await old.analyze())[1] == []
    warned = {row["document"] for row in old.findings if "accept-closed" in row["hint"]}
    assert {CASES[cause].name for cause in ("private-port", "caller-address", "residency")} <= warned
    assert (await upgrade())[0] == "changes begin"


async def test_analyze_names_each_resource_until_the_old_release_has_its_fix(old):
    fixes = [fix for cause in sorted(NEW_CASES, reverse=True) for fix in CASES[cause].fixes]
    port = CASES["private-port"]
    assert await old.analyze() == (1, named(NEW_CASES))
    assert await old.analyze(port.affected) == (1, named(NEW_CASES))
    assert any(row["file"] and row["line"] for row in old.rows if row["document"] == port.name)
    # The fleet runs the stored resources until the files are applied.
    assert await old.analyze(*fixes) == (1, named(NEW_CASES))
    await old.apply(*fixes)
    assert (await old.analyze())[1] == []
    assert await old.analyze(port.affected) == (1, named(["private-port"]))


async def test_an_annotation_accepts_only_its_own_cause(old):
    kept = {"private-port", "caller-address"}
    await old.store(
        *(
            accepted(case.affected, "other" if cause in kept else f"other, {cause}")
            for cause, case in CASES.items()
        )
    )
    assert await old.analyze() == (1, named(kept))


async def test_a_gateway_is_not_reported_if_gtm_forwards_nothing_to_its_service(old):
    await old.store(edited(public_service("mutual"), targets=[{"cluster": "fra", "address": "127.0.0.1"}]))
    await old.commit(Delete(keys.service_report("eu", ServiceKey("mutual", "web"))))
    assert (await old.analyze())[1] == named(NEW_CASES.keys() - {"gateway-restriction"})


async def test_without_gateways_only_the_ports_of_pods_close(old):
    await old.store(*accepted_cases(CASES.keys() - ENFORCED_CAUSES))
    await old.commit(Delete(STATUS))
    assert (await old.analyze())[1] == []
    case = unlisted_ports(
        Authority.create(old.directory / "mesh", "mesh.example.org").bundle().pem().decode()
    )
    await old.apply(*affected(case))
    try:
        assert await old.analyze() == (1, [("unlisted-ports", case.name)])
        await old.apply(*case.fixes)
        assert (await old.analyze())[1] == []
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
        ran = await invoke("fleet", "apply", "-f", str(path), "--yes", *flags)
        text = " ".join(ran.output.split())
        return "changes begin" if "changes begin" in text else ran.exit_code, text

    return run


async def test_an_upgrade_stops_until_each_cause_is_fixed_annotated_or_accepted(old, upgrade):
    causes = sorted(NEW_CASES)
    for flags in ((), ("--dry-run",), ("--force",)):
        code, text = await upgrade(*flags)
        assert code == 1, text
        assert "Nothing was changed" in text
        assert all(f"--accept {cause}" in text and CASES[cause].name in text for cause in causes)
    assert (await upgrade(version=__version__))[0] == "changes begin"

    flagged = ("private-port", "private-route")
    await old.store(*accepted_cases(NEW_CASES.keys() - {*flagged, "caller-address"}))
    await old.apply(*CASES["caller-address"].fixes)
    flags = [f"--accept={cause}" for cause in flagged]
    code, text = await upgrade(flags[0])
    assert (code, re.findall(r"--accept ([\w-]+)", text)) == (1, ["private-route"])
    code, text = await upgrade(*flags)
    assert code == "changes begin"
    assert f"warning: {CASES['private-port'].name}" in text
    assert (await upgrade(*flags, "--dry-run"))[0] == 0


async def test_silent_managers_stop_an_upgrade_unless_it_is_forced(old, upgrade):
    silent = old.stage.node("m2", dns=None)
    code, text = await upgrade(node=silent)
    assert (code, "--force upgrades without the check" in text) == (1, True)
    code, text = await upgrade("--force", node=silent)
    assert (code, "warning: cannot check" in text) == ("changes begin", True)
