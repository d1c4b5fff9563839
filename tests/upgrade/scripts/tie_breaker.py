# SPDX-License-Identifier: Apache-2.0
"""Writes the files of a tie-breaker's VM, and prints the data that the clusters store about the VM.

The arguments are a fleet file and the target directory.
"""

import json
import sys
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from gtm.installer.addresses import ClusterAddresses
from gtm.installer.certificates.desired import stored_ca
from gtm.installer.certificates.inventory import CONTROL, managed_trust_domains
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.identities import plan_secrets
from gtm.installer.state import FleetRecord
from gtm.installer.tie_breaker.files import identity_files, settings_files, write_files
from gtm.installer.tie_breaker.record import desired_machine


def write_machine(path, directory):
    fleet = load_fleet_file(path)
    machine, hosts = desired_machine(fleet), {"eu": "127.0.0.1", "us": "127.0.0.2"}
    domains = managed_trust_domains(fleet, {name: ClusterAddresses(etcd=hosts[name]) for name in hosts})
    (control,) = (domain for domain in domains if domain.cluster_or_control == CONTROL)
    ca, now = stored_ca(control, plan_secrets(fleet, domains, {})).ca, datetime.now(UTC)
    write_files(directory, identity_files(fleet, machine, ca, now, control.identity_lifetime))
    write_files(directory, settings_files(fleet, machine, hosts | {machine.name: machine.address}, "5f3a"))
    return {
        "written_at": now.isoformat(),
        "fleet": fleet.model_dump(mode="json"),
        "ca": {key: value.decode() for key, value in ca.to_data().items()},
        "record": msgspec.to_builtins(FleetRecord(domain=fleet.domain, cluster="eu", machine=machine)),
    }


if __name__ == "__main__":
    json.dump(write_machine(*map(Path, sys.argv[1:])), sys.stdout)
