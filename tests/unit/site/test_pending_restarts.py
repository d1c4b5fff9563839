# SPDX-License-Identifier: Apache-2.0
"""`gtm site apply` and `gtm site list` never pass off a pending restart as done."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import typer
from typer.testing import CliRunner

from gtm.cli.commands.site import apply as apply_command
from gtm.cli.commands.site import list as list_command
from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.renewal.signer.roster_files import store_fleet_roster
from gtm.site import apply
from gtm.site.layout import Layout
from gtm.site.machine import MachineFacts
from gtm.site.overview import FleetOverview
from gtm.site.settings import SiteSettings, render_settings
from gtm.site.units import RunningProcess, digest_of

SETTINGS = SiteSettings(name="eu", site="eu", address="192.0.2.1", role=Role.CONTROL, domain="example.com")


@pytest.fixture
def vm(tmp_path, monkeypatch):
    """A running control VM, whose systemd is a dictionary of processes."""
    layout = Layout(tmp_path)
    layout.fleet.mkdir(parents=True)
    layout.site_file.write_text(render_settings(SETTINGS))
    members = [
        Member(name=name, site=name, role=Role.CONTROL, address=f"192.0.2.{n}", state=MemberState.ACTIVE)
        for n, name in enumerate(("eu", "us", "ap"), 1)
    ]
    store_fleet_roster(layout.fleet, Roster("control.example.com").with_records(*members))
    vm = SimpleNamespace(release="0.10.0", envoy="envoy", managers={}, etcd_obstacle="")
    written, processes = {}, {}

    def systemctl(verb, unit):
        text = written[layout.units / unit]
        version = vm.release if "SITE_RELEASE_VERSION" in text else ""
        processes[unit] = RunningProcess(1, digest_of(text), version)

    for name, replacement in {
        "inspect_machine": lambda address: MachineFacts(
            release_dir=tmp_path / vm.release, version=vm.release, envoy=vm.envoy, bind_address=address
        ),
        "systemctl": systemctl,
        "running_process": processes.get,
        "_write": lambda _, texts: written.update(texts),
        "read_versions": AsyncMock(side_effect=lambda *_: vm.managers),
        "_etcd_restart_obstacle": AsyncMock(side_effect=lambda *_: vm.etcd_obstacle),
        **{name: MagicMock() for name in ("exclusive", "_start_the_rest")},
        **{name: AsyncMock() for name in ("_validate", "wait_until_listening")},
    }.items():
        monkeypatch.setattr(apply, name, replacement)
    monkeypatch.setattr(apply_command, "check_machine", MagicMock())
    overview = FleetOverview(vms=(), has_quorum=True, notes=())
    monkeypatch.setattr(list_command, "observe_fleet", AsyncMock(return_value=overview))
    app = typer.Typer()
    for name, module, function in (("apply", apply_command, "apply"), ("list", list_command, "list_vms")):
        monkeypatch.setattr(module, "Layout", lambda: layout)
        app.command(name)(getattr(module, function))
    vm.gtm = lambda command: CliRunner().invoke(app, [command], catch_exceptions=False)
    vm.edit = lambda line: layout.site_file.write_text(f"{render_settings(SETTINGS)}{line}\n")
    assert vm.gtm("apply").exit_code == 0
    assert "gtm-" not in vm.gtm("list").output
    return vm


def test_a_setting_that_envoy_has_not_loaded_is_no_success(vm):
    vm.edit("envoy_memory_limit: 512Mi")
    for _ in range(2):
        result = vm.gtm("apply")
        assert (result.exit_code, "--restart-gateway" in result.output) == (1, True)
    assert "gtm-gateway.service" in vm.gtm("list").output


def test_each_step_of_an_upgrade_succeeds_and_the_list_shows_the_rest(vm):
    vm.release, vm.envoy = "0.11.0", "/opt/gtm-new/bin/envoy"
    result = vm.gtm("apply")
    assert (result.exit_code, "is not finished" in result.output) == (0, True)
    assert "gtm-agent.service" in vm.gtm("list").output
    assert vm.gtm("apply").exit_code == 1  # The other managers still run the earlier release.

    vm.managers = {"us-manager": "0.11.0", "ap-manager": "0.11.0"}
    assert vm.gtm("apply").exit_code == 0
    output = vm.gtm("list").output
    assert ("gtm-agent.service" in output, "gtm-gateway.service" in output) == (False, True)


def test_an_unhealthy_voter_stops_an_upgrade_that_must_restart_etcd(vm):
    vm.edit("etcd: {ETCD_SNAPSHOT_COUNT: 5000}")
    vm.release, vm.etcd_obstacle = "0.11.0", "etcd on ap is not healthy"
    result = vm.gtm("apply")
    assert (result.exit_code, vm.etcd_obstacle in result.output) == (1, True)


def test_the_list_works_with_invalid_settings(vm):
    vm.edit("misspelt: true")
    result = vm.gtm("list")
    assert (result.exit_code, "misspelt" in result.output) == (0, True)
