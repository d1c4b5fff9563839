# SPDX-License-Identifier: Apache-2.0
"""Prints what a release stores outside etcd: the installer's files and Secrets, and provider leases.

The argument is a fleet file.
"""

import json
import sys
from datetime import UTC, datetime
from pathlib import Path

from gtm.dns.publish.lease import FLEET, PublisherIdentity, lease_name, next_lease, render_lease
from gtm.installer.addresses import ClusterAddresses
from gtm.installer.certificates.inventory import managed_trust_domains
from gtm.installer.fleet_file import load_fleet_file
from gtm.installer.identities import plan_secrets
from gtm.installer.saved_fleet import save_fleet


def describe(path):
    fleet = load_fleet_file(path)
    save_fleet(fleet)
    addresses = {cluster.name: ClusterAddresses(etcd="127.0.0.1") for cluster in fleet.clusters}
    secrets = plan_secrets(fleet, managed_trust_domains(fleet, addresses), {})
    holders = (FLEET, PublisherIdentity("ns1.example.com", "5f3a"))
    return {
        "written_at": datetime.now(UTC).isoformat(),
        "fleet": fleet.model_dump(mode="json"),
        "secrets": {
            f"{secret.cluster}/{secret.name}": {key: value.decode() for key, value in data.items()}
            for secret, data in secrets.items()
        },
        "lease_name": lease_name("example.com", "prod").decode(),
        "leases": {holder.name: render_lease(next_lease(None, holder, 60)).decode() for holder in holders},
    }


if __name__ == "__main__":
    json.dump(describe(Path(sys.argv[1])), sys.stdout)
