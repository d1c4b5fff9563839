# SPDX-License-Identifier: Apache-2.0
"""Compares the VM in the fleet file with the recorded VM. It contacts nothing."""

from collections.abc import Iterator, Mapping

from gtm.installer.addresses import ClusterAddresses
from gtm.installer.fleet_file import FleetFile
from gtm.installer.state import ClusterInstallState, RecordedMachine


def desired_machine(fleet: FleetFile) -> RecordedMachine | None:
    site = fleet.tie_breaker
    return RecordedMachine(name=site.name, address=site.address) if site and site.address else None


def recorded_machine(state_by_cluster: Mapping[str, ClusterInstallState]) -> RecordedMachine | None:
    """The clusters' records differ after an interruption. The next run then repeats the last step."""
    records = (state.fleet_record for state in state_by_cluster.values())
    machines = [record.machine for record in records if record and record.machine]
    return max(machines, key=lambda machine: machine.has_joined, default=None)


def is_listed(fleet: FleetFile, machine: RecordedMachine) -> bool:
    site = fleet.tie_breaker
    return site is not None and (site.name, site.address) == (machine.name, machine.address)


def machine_addresses(fleet: FleetFile, machine: RecordedMachine | None) -> dict[str, ClusterAddresses]:
    """Return the VM's addresses, if it has joined and stays."""
    if machine and machine.has_joined and is_listed(fleet, machine):
        return {machine.name: ClusterAddresses(etcd=machine.address, manager=machine.address)}
    return {}


def describe_machine(fleet: FleetFile, machine: RecordedMachine | None) -> Iterator[str]:
    """Yield the VM's lines of the plan."""
    if machine and not is_listed(fleet, machine):
        yield f"{machine.name}: remove the tie-breaker at {machine.address} from etcd and from the witnesses"
    if desired := desired_machine(fleet):
        if machine_addresses(fleet, machine):
            yield f"{desired.name}: check the tie-breaker at {desired.address}, and add it if it left etcd"
            yield f"{desired.name}: if it failed to renew its certificates, replace them over SSH"
        elif machine == desired:
            yield f"{desired.name}: give the tie-breaker at {desired.address} its vote, if it has started"
        else:
            yield f"{desired.name}: add an etcd learner, and write the files for {desired.address}"
