# SPDX-License-Identifier: Apache-2.0
"""Makes a VM's files and processes match its `site.yaml` and the running release.

The steps are: render, validate, write, and restart each daemon that differs, one at a time. If a daemon does
not come up, the previous files return. A running Envoy is never restarted here.
"""

import asyncio
import os
import pwd
import re
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from gtm.model.errors import ConfigError, GtmError
from gtm.model.release import release_of
from gtm.renewal.signer.protocol import DEFAULT_PORT as SIGNER_PORT
from gtm.renewal.signer.roster import ETCD_CLIENT_PORT, ETCD_PEER_PORT, Member, Roster
from gtm.renewal.signer.roster_files import read_roster
from gtm.runtime.files.atomic import replace_file, replacing, write_file
from gtm.runtime.files.encoding import decode_text
from gtm.site import SiteError
from gtm.site.install import exclusive
from gtm.site.layout import ENVOY_ADMIN_PORT, METRICS_PORTS, USER, Layout
from gtm.site.machine import MachineFacts, inspect_machine, run
from gtm.site.render import SERVICES_FILE, metrics_host, render_files
from gtm.site.rotation.processes import ETCD_UNIT, EtcdReader, read_processes
from gtm.site.rotation.steps import ETCD_PAUSE_NOTICE, pauses_etcd
from gtm.site.settings import SiteSettings, read_settings
from gtm.site.units import TARGET, Unit, digest_of, render_units, running_process, systemctl, units_of
from gtm.site.upgrade_order import must_go_first, read_versions
from gtm.store.etcd.channel import TlsFiles
from gtm.takeover import systemd
from gtm.takeover.data_dir import log_files
from gtm.takeover.local_member import LocalMember

type Report = Callable[[str], None]

_START_TIMEOUT_S = 120
_SETTLE_S = 1.0
"""A process may bind one port, and then fail at the next."""
_ROOTS_VARIABLES = ("GTM_", "HOME", "XDG_")


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyResult:
    pending: dict[str, str]
    """A message for each process whose restart is still due."""
    has_changed_release: bool
    """Whether this run moved a process from another release to this one."""

    @property
    def is_success(self) -> bool:
        """An upgrade or a rollback has to leave Envoy running, and to wait for the other VMs.

        Any other pending restart means that the operator's request is not in effect.
        """
        return not self.pending or (self.has_changed_release and "etcd" not in self.pending)


async def apply_site(
    layout: Layout,
    report: Report,
    *,
    leave_etcd: bool = False,
    join_etcd: Mapping[str, str] | None = None,
    create_etcd: bool = False,
    ignore_order: bool = False,
) -> ApplyResult:
    """Restart the daemons that differ, except those that have to wait. Raises SiteError or ConfigError.

    An etcd member without data joins the members in `join_etcd`, whose values are peer URLs, or with
    `create_etcd` starts a new cluster. This function waits until each daemon listens, never for a quorum.
    """
    with exclusive(layout, "apply"):
        settings = read_settings(layout)
        roster, _ = own_record(layout, settings)
        facts = inspect_machine(settings.address)
        files, units = _render(layout, settings, roster, facts)
        needs_first_start = bool(join_etcd or create_etcd) and not log_files(layout.etcd_data)
        if needs_first_start and (layout.units / systemd.UNIT).exists():
            systemctl("stop", systemd.UNIT)  # After a reboot it restarts in vain, and may seem to run.
        daemons, pending = await _plan_restarts(layout, settings, roster, facts, units, ignore_order)
        old_versions = {process.version for unit in daemons if (process := running_process(unit.name))}
        changed = [unit.settings_file for unit in daemons if unit.settings_file.endswith(".yaml")]
        await _validate(layout, facts, {name: files[name] for name in changed})
        for unit in pending:
            if unit.process != "gateway":  # After a crash, it must return with its earlier release.
                del units[unit.name], files[unit.settings_file]

        paths = {layout.config / name: text for name, text in files.items()}
        previous = _write(layout, paths | {layout.units / name: text for name, text in units.items()})
        started: list[Unit] = []
        starting: list[Unit] = []  # These had no process, so they can start side by side.
        try:
            if settings.role.has_cluster:
                systemctl("restart", "gtm-users.service")
            for unit in daemons:
                is_etcd = unit.process == "etcd"
                if is_etcd and leave_etcd:
                    continue
                started.append(unit)
                was_running = running_process(unit.name) is not None
                report(_restart_notice(unit, roster) if was_running else f"Starting {unit.name}")
                if is_etcd and needs_first_start:
                    await _first_etcd_start(layout, settings, join_etcd)
                else:
                    systemctl("restart", unit.name)
                if was_running:
                    await wait_until_listening(unit, settings, facts)
                else:
                    starting.append(unit)
            for unit in starting:
                await wait_until_listening(unit, settings, facts)
        except SiteError as error:
            if not previous:
                raise
            _write(layout, previous)
            systemctl("restart", "--no-block", *(unit.name for unit in started), "gtm-users.service")
            raise SiteError(f"{error}\nThe previous settings and units are back in place.") from error
        _start_the_rest(layout, settings, facts)
        return ApplyResult(
            pending={unit.process: message for unit, message in pending.items()},
            has_changed_release=bool(old_versions - {"", facts.version}),
        )


def pending_restart_notes(layout: Layout) -> list[str]:
    """Describe the running daemons of this VM that differ from `site.yaml` or from this release."""
    try:
        settings = read_settings(layout)
        roster, _ = own_record(layout, settings)
        _, units = _render(layout, settings, roster, inspect_machine(settings.address))
        outdated = [
            unit
            for unit in units_of(settings.role)
            if unit.settings_file
            and (process := running_process(unit.name))
            and process.digest != digest_of(units[unit.name])
        ]
    except (GtmError, OSError) as error:
        return [f"It is unknown whether this VM has a pending restart: {error}"]
    return [
        f"On this VM, {unit.name} runs with earlier settings or another release. "
        f"Run `gtm site apply{' --restart-gateway' if unit.process == 'gateway' else ''}`."
        for unit in outdated
    ]


def own_record(layout: Layout, settings: SiteSettings) -> tuple[Roster, Member]:
    """Return the roster and this VM's record. Raises SiteError if `site.yaml` contradicts them."""
    roster = read_roster(layout.fleet)
    if roster is None:
        raise SiteError("this VM is only partly set up. Repeat the `gtm site` command that was interrupted.")
    member = roster.member(settings.name)
    if member is None:
        raise SiteError(
            f"the fleet has no member {settings.name}. If you changed `name` in {layout.site_file}, change "
            "it back. If this VM was removed, run `gtm site leave`."
        )
    recorded = {"site": member.site, "address": member.address, "role": member.role}
    recorded["domain"] = roster.trust_domain.removeprefix("control.")
    if changed := [f"{key}: {value}" for key, value in recorded.items() if getattr(settings, key) != value]:
        raise SiteError(
            f"a member's site, address, role and domain cannot change. Restore `{'`, `'.join(changed)}` in "
            f"{layout.site_file}, or remove this VM and invite it again."
        )
    return roster, member


async def wait_until_listening(unit: Unit, settings: SiteSettings, facts: MachineFacts) -> None:
    """Raises SiteError with the unit's last messages if its process ends or does not listen."""
    address = {
        "signer": ("127.0.0.1", SIGNER_PORT),
        "etcd": (facts.bind_address, ETCD_PEER_PORT),
        "gateway": ("127.0.0.1", ENVOY_ADMIN_PORT),
    }.get(unit.process) or (metrics_host(settings, facts), METRICS_PORTS[unit.process])
    process = running_process(unit.name)
    deadline = time.monotonic() + _START_TIMEOUT_S
    is_listening = False
    while process and time.monotonic() < deadline and process.is_alive():
        if is_listening:
            return
        with suppress(OSError):
            (await asyncio.open_connection(*address))[1].close()
            is_listening = True
        await asyncio.sleep(_SETTLE_S if is_listening else 0.1)
    journal = run("journalctl", f"--unit={unit.name}", "--lines=12", "--output=cat", "--no-pager")
    hint = "\nIf this member has lost its data, run `gtm rejoin`." if unit.process == "etcd" else ""
    raise SiteError(f"{unit.name} did not start. Its last messages:\n{journal.strip()}{hint}")


def _render(
    layout: Layout, settings: SiteSettings, roster: Roster, facts: MachineFacts
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the content of the settings files and of the units, each by name."""
    has_services_file = (layout.config / SERVICES_FILE).exists()
    files = render_files(settings, roster, facts, has_services_file=has_services_file)
    return files, render_units(settings.role, facts, files)


async def _plan_restarts(
    layout: Layout,
    settings: SiteSettings,
    roster: Roster,
    facts: MachineFacts,
    units: Mapping[str, str],
    ignore_order: bool,
) -> tuple[list[Unit], dict[Unit, str]]:
    """Return the daemons to start, in order, and a message for each one that has to wait."""
    daemons, pending, is_rollback = [], {}, False
    for unit in units_of(settings.role):
        process = running_process(unit.name) if unit.settings_file else None
        if not unit.settings_file or (process and process.digest == digest_of(units[unit.name])):
            continue
        old = (process and process.version) or facts.version
        is_rollback |= release_of(facts.version) < release_of(old)
        others = []
        if not ignore_order and must_go_first(unit.process, old, facts.version, settings.name, roster, {}):
            versions = await read_versions(layout, roster)
            others = must_go_first(unit.process, old, facts.version, settings.name, roster, versions)
        is_restart_checked = process and unit.process == "etcd" and not ignore_order
        if is_restart_checked and (obstacle := await _etcd_restart_obstacle(layout, settings, roster)):
            pending[unit] = (
                f"{unit.name} keeps its earlier settings, because a restart could cost the quorum: "
                f"{obstacle}. Repair or remove that voter, and run `gtm site apply` again, or add --force."
            )
        elif process and unit.process == "gateway":
            pending[unit] = (
                "Envoy still runs with its earlier settings. Run `gtm site apply --restart-gateway`."
            )
        elif others:
            pending[unit] = (
                f"{unit.name} stays at {old}, with its earlier settings, until {', '.join(others)} can be "
                f"seen to run {facts.version}. Run `gtm site apply` there, and then here again. Until then, "
                "keep both releases."
            )
        else:
            daemons.append(unit)
    if is_rollback:
        daemons.sort(key=lambda unit: unit.process != "agent")
    return daemons, pending


async def _etcd_restart_obstacle(layout: Layout, settings: SiteSettings, roster: Roster) -> str:
    """Return why this VM's etcd member must not restart now, or "". A joining voter may have a vote."""
    if pauses_etcd(roster):
        return ""  # Waiting would not avoid the pause.
    _, own = own_record(layout, settings)
    voters = [member for member in roster.voters if member.certificates]
    endpoints = {voter.name: voter.endpoint(ETCD_CLIENT_PORT) for voter in voters}
    try:
        processes = read_processes(layout, own, roster.trust_domain)
        client = next(process for process in processes if process.unit != ETCD_UNIT)
        await EtcdReader(client, endpoints).require_others_healthy(own.name)
    except (SiteError, OSError) as error:
        return str(error)
    return ""


def _restart_notice(unit: Unit, roster: Roster) -> str:
    pause = f". {ETCD_PAUSE_NOTICE}" if unit.process == "etcd" and pauses_etcd(roster) else ""
    return f"Restarting {unit.name}{pause}"


async def _validate(layout: Layout, facts: MachineFacts, files: Mapping[str, str]) -> None:
    """Let each program check its own settings, in a file beside the real one. Raises ConfigError.

    The checks run as the user gtm, because root can read files that the processes cannot.
    """
    user = pwd.getpwnam(USER)

    def errors_of(section: str, path: Path) -> list[str]:
        check = ("gtm-agent", "--check", "--config") if section == "agent" else ("gtm", "config", "check")
        process = subprocess.run(
            (facts.release_dir / "bin" / check[0], *check[1:], path),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            cwd="/",
            env={name: value for name, value in os.environ.items() if not name.startswith(_ROOTS_VARIABLES)},
            user=user.pw_uid,
            group=user.pw_gid,
            extra_groups=os.getgrouplist(USER, user.pw_gid),
        )
        lines = process.stderr.decode(errors="replace").splitlines() or ["is invalid"]
        location = rf"^(gtm: )?({re.escape(str(path))}(:\d+)?(: |\.)|settings\.)?"
        return [
            f"{layout.site_file}: {section}: {re.sub(location, '', line)}"
            for line in lines
            if process.returncode
        ]

    with ExitStack() as cleanup:
        candidates = {name.removesuffix(".yaml"): layout.config / f".next-{name}" for name in files}
        for path, text in zip(candidates.values(), files.values(), strict=True):
            cleanup.callback(path.unlink, missing_ok=True)
            _write_settings(path, text)
        results = await asyncio.gather(*(asyncio.to_thread(errors_of, *each) for each in candidates.items()))
    if errors := [error for result in results for error in result]:
        raise ConfigError([*errors, "No process or settings file was changed."])


def _write(layout: Layout, text_by_path: Mapping[Path, str]) -> dict[Path, str]:
    """Write the files that differ, and return the earlier content of those that existed."""
    previous = {}
    for path, text in text_by_path.items():
        with suppress(FileNotFoundError):
            if (current := path.read_bytes()) == text.encode():
                continue
            previous[path] = decode_text(current, "replace")
        if path.is_relative_to(layout.units):
            replace_file(path, text.encode(), 0o644)
        else:
            _write_settings(path, text)
    systemctl("daemon-reload")
    return previous


def _write_settings(path: Path, text: str) -> None:
    with replacing(path) as temporary:
        write_file(temporary, text.encode(), 0o640)
        os.chown(temporary, -1, pwd.getpwnam(USER).pw_gid)


async def _first_etcd_start(
    layout: Layout, settings: SiteSettings, peer_urls: Mapping[str, str] | None
) -> None:
    tls = TlsFiles(layout.config / "etcd/bundle.pem")
    with systemd.open_site(settings.name, tls, layout.config / "etcd.env", layout.etcd_recovery) as site:
        assert isinstance(site.host, LocalMember)
        await (site.host.join(peer_urls) if peer_urls else site.host.create())


def _start_the_rest(layout: Layout, settings: SiteSettings, facts: MachineFacts) -> None:
    """Start the timers and the target, which starts everything at boot, and point `gtm` at the release."""
    systemctl("enable", TARGET)
    systemctl("start", "--job-mode=ignore-dependencies", TARGET)
    others = [unit.name for unit in units_of(settings.role) if unit.is_wanted and not unit.settings_file]
    systemctl("start", "--no-block", *others)
    if layout.command.is_symlink() or not layout.command.exists():
        with replacing(layout.command) as temporary:
            temporary.symlink_to(facts.release_dir / "bin/gtm")
