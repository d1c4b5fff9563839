# SPDX-License-Identifier: Apache-2.0
"""Tries a root rotation's next stage on an etcd that the operator runs, before any process depends on it."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from gtm.installer.cluster import ClusterClient, InstallError
from gtm.installer.etcd.reachability import probe_from_manager
from gtm.installer.fleet_file import ExistingEtcd
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import CHAIN, KEY, IdentitySecret

_USER_WITHOUT_ACCESS = "gtm-root-check"
_LIFETIME = timedelta(hours=1)
_FIX = (
    "That stage has not begun, because it could freeze routing. Every member must be up, and must have been "
    "restarted with the Secret gtm-ca's ca.crt in its --trusted-ca-file. Its own certificate must not come "
    "from the old root. Then run the command again (see docs/operations/etcd.md)."
)


async def require_etcd_accepts(etcd: ExistingEtcd, clusters: Sequence[ClusterClient], ca: CaSecret) -> None:
    """Connect to every member from a manager's pod, as the processes would with `ca`. Raises InstallError."""
    identity = IdentitySecret.issue(
        ca, "operator", "root-check", datetime.now(UTC), lifetime=_LIFETIME, etcd_user=_USER_WITHOUT_ACCESS
    ).to_data()
    credentials = {
        "etcd_roots": etcd.ca_pem or ca.bundle_pem.decode(),
        "client_identity": (identity[CHAIN] + identity[KEY]).decode(),
    }
    probes = [{"host": endpoint.host, "port": endpoint.port, **credentials} for endpoint in etcd.endpoints]
    for cluster in clusters:
        if results := await probe_from_manager(cluster, probes):
            break
    else:
        raise InstallError(
            "No ready manager could try the new root on etcd, so the next stage has not begun. "
            "See `gtm status`, and run the command again."
        )
    failures = [
        f"  {endpoint}: {result['error']}"
        for endpoint, result in zip(etcd.endpoints, results, strict=True)
        if "error" in result
    ]
    if failures:
        heading = "These etcd members failed a connection with the next stage's certificates:"
        raise InstallError("\n".join([heading, *failures, _FIX]))
