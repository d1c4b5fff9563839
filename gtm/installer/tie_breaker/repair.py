# SPDX-License-Identifier: Apache-2.0
"""Finds certificates that the tie-breaker's VM failed to renew, and installs new ones with the user's SSH.

The VM renews through etcd, which rejects an expired identity, and a Kubernetes fleet has no signer to ask.
"""

import asyncio
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from gtm.identity.sources.expiry import chain_dates
from gtm.installer.cluster import ClusterClient, CommandFailed, InstallError, in_parallel, stop_process
from gtm.installer.etcd.reachability import probe_from_manager
from gtm.installer.etcd_members import PEER_PORT
from gtm.installer.pod_probe import OUTSIDE_VALIDITY
from gtm.installer.state import RecordedMachine
from gtm.installer.tie_breaker.files import repair_commands
from gtm.installer.values import MANAGER_API_PORT


async def needs_repair(machine: RecordedMachine, sites: Sequence[ClusterClient], bundle_pem: bytes) -> bool:
    """Return whether etcd or the witness presents an expired or overdue certificate from the fleet's CA."""
    # etcd serves its client port only after it has joined, which an expired member cannot do.
    probes = [
        {"host": machine.address, "port": port, "certificate_roots": bundle_pem.decode()}
        for port in (PEER_PORT, MANAGER_API_PORT)
    ]

    async def probe(site: ClusterClient) -> list[dict[str, str]]:
        try:
            return await probe_from_manager(site, probes) or []
        except CommandFailed:  # This run may be the fix for that site's managers.
            return []

    results = await in_parallel(sites, probe)
    return any(
        response == OUTSIDE_VALIDITY or chain_dates("", response.encode())[0].needs_attention(time.time())
        for site_results in results.values()
        for result in site_results
        if (response := result.get("response"))
    )


async def install_identities(machine: RecordedMachine, directory: Path, timeout_s: float) -> None:
    """Raises InstallError. At a terminal, ssh and sudo can ask for passwords."""
    is_interactive = sys.stdin.isatty()
    options = ["-oConnectTimeout=15", *([] if is_interactive else ["-oBatchMode=yes"])]
    for program, *arguments in repair_commands(machine, directory):
        try:
            process = await asyncio.create_subprocess_exec(
                program, *options, *arguments, stdin=None if is_interactive else asyncio.subprocess.DEVNULL
            )
        except OSError as error:
            raise InstallError(f"cannot run {program}: {error.strerror}") from None
        try:
            async with asyncio.timeout(timeout_s):
                if code := await process.wait():
                    raise InstallError(f"{program} exited with {code}")
        except TimeoutError:
            raise InstallError(f"{program} did not finish in {timeout_s:g} s") from None
        finally:
            if process.returncode is None:
                await stop_process(process)
