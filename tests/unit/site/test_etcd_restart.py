# SPDX-License-Identifier: Apache-2.0
"""`gtm site apply` restarts etcd only while the other voters can keep the quorum."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from gtm.renewal.signer.roster import Member, MemberState, Role, Roster
from gtm.renewal.signer.roster_files import store_fleet_roster
from gtm.site import SiteError, apply
from gtm.site.layout import Layout
from gtm.site.machine import MachineFacts
from gtm.site.rotation.processes import ETCD_UNIT, EtcdReader
from gtm.site.settings import SiteSettings, render_settings
from gtm.site.units import RunningProcess

SETTINGS = SiteSettings(
    name="eu", site="eu", address="192.0.2.1", role=Role.TIE_BREAKER, domain="example.com"
)


@pytest.fixture
def apply_with(tmp_path, monkeypatch):
    """Applies on a tie-breaker, where systemd reports that both daemons run with other settings."""
    layout = Layout(tmp_path)
    for directory in (layout.fleet, layout.site_state):
        directory.mkdir(parents=True)
    layout.site_file.write_text(render_settings(SETTINGS))
    facts = MachineFacts(release_dir=tmp_path, version="0.10.0", envoy="envoy", bind_address="192.0.2.1")
    for name, replacement in {
        "inspect_machine": lambda _: facts,
        "read_processes": lambda *_: [SimpleNamespace(unit="gtm-witness.service")],
        **{name: MagicMock() for name in ("exclusive", "systemctl", "_write", "_start_the_rest")},
        **{name: AsyncMock() for name in ("_validate", "wait_until_listening")},
    }.items():
        monkeypatch.setattr(apply, name, replacement)

    async def run(voters, down=(), *, is_running=True, **options):
        async def require_healthy(_, voter):
            if voter in down:
                raise SiteError(f"etcd on {voter} is not healthy")

        process = RunningProcess(1, "earlier", facts.version) if is_running else None
        monkeypatch.setattr(apply, "running_process", lambda _: process)
        monkeypatch.setattr(EtcdReader, "require_healthy", require_healthy)
        members = [
            Member(name=name, site=name, role=SETTINGS.role, address=f"192.0.2.{n}", state=MemberState.ACTIVE)
            for n, name in enumerate(voters, 1)
        ]
        certified = [member.updated(certificates=(b"leaf",)) for member in members]
        store_fleet_roster(layout.fleet, Roster("control.example.com").with_records(*certified))
        lines = []
        pending = (await apply.apply_site(layout, lines.append, **options)).pending
        restarted = [call.args[1] for call in apply.systemctl.call_args_list if call.args[0] == "restart"]
        return restarted, pending, "\n".join(lines)

    return run


async def test_etcd_keeps_its_process_and_settings_while_another_voter_is_down(apply_with):
    restarted, pending, _ = await apply_with(["eu", "us", "ap"], down=["ap"])
    assert restarted == ["gtm-witness.service"]
    assert "etcd on ap is not healthy" in pending["etcd"]
    assert not {"etcd.env", ETCD_UNIT} & {path.name for path in apply._write.call_args.args[1]}


@pytest.mark.parametrize(
    "options",
    [{}, {"down": ["eu"]}, {"down": ["ap"], "is_running": False}, {"down": ["ap"], "ignore_order": True}],
)
async def test_etcd_starts_if_that_costs_no_quorum_or_is_forced(apply_with, options):
    restarted, pending, output = await apply_with(["eu", "us", "ap"], **options)
    assert ETCD_UNIT in restarted
    assert not pending
    assert "pause" not in output


@pytest.mark.parametrize("voters", [["eu"], ["eu", "us"]])
async def test_a_small_fleet_is_warned_of_the_pause(apply_with, voters):
    restarted, _, output = await apply_with(voters, down=["us"])
    assert ETCD_UNIT in restarted
    assert "etcd will pause" in output
