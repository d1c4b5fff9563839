# SPDX-License-Identifier: Apache-2.0
"""Adds and removes the tie-breaker's VM. The installer never logs in to it.

One run adds a learner and writes the files, and a later run promotes it. So a VM that never starts cannot
cost the quorum.
"""

import shutil
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from gtm.federation.identity.expiry import etcd_dates
from gtm.installer.addresses import host_port
from gtm.installer.certificates.desired import stored_ca
from gtm.installer.certificates.inventory import CONTROL, managed_trust_domains
from gtm.installer.certificates.secret_store import SecretStore
from gtm.installer.cluster import ClusterClient, InstallError, in_parallel
from gtm.installer.etcd.sites import root_config
from gtm.installer.etcd_members import EtcdMembershipClient, peer_url
from gtm.installer.installation import Installation
from gtm.installer.membership import change_members
from gtm.installer.saved_fleet import saved_fleet_path
from gtm.installer.state import RecordedMachine, read_record
from gtm.installer.tie_breaker.files import (
    STOP_COMMAND,
    describe_repair,
    describe_setup,
    identity_files,
    settings_files,
    write_files,
)
from gtm.installer.tie_breaker.record import desired_machine, is_listed
from gtm.installer.values import ETCD_CLIENT_PORT
from gtm.model.errors import GuardRefused
from gtm.renewal.ca_secret import RotationStage


async def update_machine(installation: Installation) -> None:
    """Remove a VM that has left the file, give a started VM its vote, or replace expired certificates."""
    machine = installation.machine
    if machine is None or not installation.options.wait_for_ready:
        return
    if not is_listed(installation.fleet, machine):
        await _remove(installation, machine)
        return
    url = peer_url(machine.address)

    async def promote(members: EtcdMembershipClient) -> None:
        if not (await members.voters()).get(url):
            if not await members.has_started(url):
                if installation.plan.clusters_joining_etcd:  # etcd allows only one learner.
                    await members.remove(url)
                return
            await members.promote(url)
        installation.machine_has_vote = True

    try:
        await change_members(installation, installation.etcd_clusters(), promote)
    except InstallError as error:
        raise InstallError(
            f"{error}\nAlso see `journalctl -u gtm-etcd` on {machine.address}. "
            "If that VM is gone, apply the file without `tie_breaker`."
        ) from None
    if installation.machine_has_vote:
        installation.machine = replace(machine, has_joined=True)
        await installation.save_records()
        shutil.rmtree(_directory(installation, machine), ignore_errors=True)
        installation.progress(f"  {machine.name}: the tie-breaker is a voting member of etcd")
        if await _has_expired(installation, machine):
            await _write_member_files(installation, installation.machine)
            for line in remaining_steps(installation):  # A later stage may fail for lack of this member.
                installation.progress(line)


async def _has_expired(installation: Installation, machine: RecordedMachine) -> bool:
    async with root_config(installation.bootstrap_cluster()) as config:
        assert config.tls is not None
        endpoint = host_port(machine.address, ETCD_CLIENT_PORT)
        dates = await etcd_dates(endpoint, config.tls.certificate, config.tls.key)
    return dates is not None and not dates.is_valid(time.time())


async def invite_machine(installation: Installation) -> None:
    """Unless the VM has a vote, add its member as a learner, and write the files that start it."""
    fleet = installation.fleet
    machine = installation.machine or desired_machine(fleet)
    if machine is None or installation.machine_has_vote:
        return
    for name, state in installation.state_by_cluster.items():
        if state.addresses.etcd == machine.address:
            raise InstallError(f"tie_breaker.address: {machine.address} belongs to the etcd member of {name}")
    await _write_member_files(installation, machine)


async def _write_member_files(installation: Installation, machine: RecordedMachine) -> None:
    """An existing member keeps its ID, and with it its data and its vote."""
    fleet = installation.fleet
    files = await _issue_identities(installation, machine)
    installation.machine = machine
    await installation.save_records()
    url = peer_url(machine.address)

    async def add(members: EtcdMembershipClient) -> None:
        hosts = await members.add_learner(machine.name, url)
        files.update(settings_files(fleet, machine, hosts, f"{await members.member_id(url):x}"))

    await change_members(installation, installation.etcd_clusters(), add)
    write_files(_directory(installation, machine), files)


def remaining_steps(installation: Installation) -> list[str]:
    """Return the operator's steps after `invite_machine`."""
    machine = installation.machine
    if machine is None:
        return []
    directory = _directory(installation, machine)
    if installation.machine_has_vote:
        return describe_repair(machine, directory) if directory.exists() else []
    return describe_setup(installation.fleet, machine, directory)


async def reject_root_rotation(clusters: Sequence[ClusterClient]) -> None:
    """Raise GuardRefused if the fleet has a VM, because trust bundles never travel through etcd."""
    for record in (await in_parallel(clusters, read_record)).values():
        if record and record.machine:
            raise GuardRefused(
                f"This command cannot give the new roots to the tie-breaker at {record.machine.address}. "
                "Nothing was changed. Apply the fleet file without `tie_breaker`, rotate, and add it again."
            )


async def _issue_identities(installation: Installation, machine: RecordedMachine) -> dict[str, bytes]:
    domains = managed_trust_domains(installation.fleet, installation.addresses)
    domain = next(domain for domain in domains if domain.cluster_or_control == CONTROL)
    stored = stored_ca(domain, await SecretStore(installation.clusters, domain.ca_secrets).read())
    if stored is None or stored.ca.stage is not RotationStage.STABLE:
        raise InstallError(
            "a VM cannot join during a root rotation. Run `gtm fleet rotate-ca`, and then this command again."
        )
    return identity_files(installation.fleet, machine, stored.ca, datetime.now(UTC), domain.identity_lifetime)


async def _remove(installation: Installation, machine: RecordedMachine) -> None:
    url = peer_url(machine.address)
    await change_members(installation, installation.etcd_clusters(), lambda members: members.remove(url))
    await installation.api.delete_witnesses(machine.name)
    installation.machine = None
    await installation.save_records()
    shutil.rmtree(_directory(installation, machine), ignore_errors=True)
    installation.progress(f"  {machine.name}: removed. On {machine.address}, run: {STOP_COMMAND}")
    installation.progress("  If that VM is no longer trusted, replace the CAs: gtm fleet rotate-ca")


def _directory(installation: Installation, machine: RecordedMachine) -> Path:
    """The files include private keys, so they stay away from the fleet file's repository."""
    return saved_fleet_path().parent / installation.fleet.domain / f"tie-breaker-{machine.name}"
