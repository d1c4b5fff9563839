# SPDX-License-Identifier: Apache-2.0
"""Ten certificate lifetimes and one root rotation under load: `python -m tests.endurance.certificates`.

etcd (with mutual TLS and RBAC), the manager, the agents and the gateways are real processes. The installer,
the renewal jobs and the rotation run on Secrets in memory, which a task copies to files after a delay, as a
kubelet does. Cluster eu has no control plane key. Exits with 1 if a request or a renewal job fails.
"""

import argparse
import asyncio
import json
import secrets
import sys
import time
from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from itertools import cycle

import grpc

from gtm.api.client import ApiClient
from gtm.identity.key_files import replace_files_atomically
from gtm.identity.mtls.grpc_credentials import grpc_channel_credentials
from gtm.identity.svid import SECRET_NAMES, SVID_FILE_NAMES
from gtm.installer.certificates.consumers import find_outdated_gateway, is_mount_current
from gtm.installer.certificates.inventory import ClusterSecretRef, managed_trust_domains
from gtm.installer.certificates.rotation import rotate_roots
from gtm.installer.fleet_file import FleetFile
from gtm.installer.identities import plan_secrets
from gtm.lab.process import ProcessTable
from gtm.lab.reaper import start_reaper
from gtm.model.errors import GtmError
from gtm.renewal.connections import open_etcd
from gtm.renewal.job import SecretRenewalSettings, run_renewal
from gtm.runtime.telemetry.log import configure_logging
from gtm.store.etcd.channel import EtcdClientConfig
from gtm.store.etcd.rbac import bootstrap_etcd
from tests.endurance.cut_off import Outcome, count_requests, restart_gateways, send_load
from tests.endurance.world import AWAY, HOME, World, is_whole, start_world
from tests.support.etcd import EtcdCluster, EtcdTls, scratch_dir
from tests.support.fleet_secrets import MemorySecrets
from tests.support.pki import cluster_trust_domain, make_pki
from tests.support.ports import free_port
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import until_answered

JOB_RUNS_PER_LIFETIME = 30
MANAGER_JOB = SecretRenewalSettings(
    ca_secret_name="gtm-ca",
    identity_secret_names=("gtm-manager-identity", "gtm-etcd-identity", "gtm-operator-identity", "gtm-root"),
    manager_secret_name="gtm-manager-identity",
)
AGENT_JOB = SecretRenewalSettings(
    ca_secret_name="edge-ca",
    identity_secret_names=("edge-cluster", "edge-gateway"),
    agent_secret_name="edge-control",
    control_ca_secret_name="edge-control-ca",
)


def report(line):
    print(f"{datetime.now(UTC):%H:%M:%S} {line}", file=sys.stderr, flush=True)


class Kubelet:
    """Copies the Secrets to the processes' identity directories, one Secret at a time."""

    def __init__(self, store, pki):
        site_files = (pki.manager(), pki.etcd(), pki.operator(), pki.etcd_root())
        self._store = store
        self._directories = {
            ClusterSecretRef(AWAY, name): files.directory
            for name, files in zip(MANAGER_JOB.identity_secret_names, site_files, strict=True)
        }
        for cluster in (HOME, AWAY):
            for role in ("control", "cluster", "gateway"):
                self._directories[ClusterSecretRef(cluster, f"edge-{role}")] = (
                    pki.agent_folder(cluster) / role
                )
        self.mounted = {}
        self.certificate_counts = Counter()
        for secret, directory in self._directories.items():
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._mount(secret)

    async def run(self):
        for secret in cycle(self._directories):
            await asyncio.sleep(0.5)
            self._mount(secret)

    def _mount(self, secret):
        data, previous = self._store.data[secret], self.mounted.get(secret, {})
        if data != previous:
            files = {
                file: (data[key], 0o600) for file, key in zip(SVID_FILE_NAMES, SECRET_NAMES, strict=True)
            }
            replace_files_atomically(self._directories[secret], files)
            self.mounted[secret] = data
            self.certificate_counts[secret] += data["tls.crt"] != previous.get("tls.crt")


@dataclass
class LabConsumers:
    world: World
    kubelet: Kubelet
    etcd_in_use: asyncio.Lock
    """The lab has one etcd member, so a job would fail during its restart."""

    async def find_outdated(self, issuers):
        for secret, data in self.kubelet.mounted.items():
            if not is_mount_current(data["tls.crt"] + data["ca.crt"], issuers[secret]):
                return f"{secret} is not mounted yet"
        try:
            async with ApiClient([self.world.api], self.world.pki.operator().directory) as api:
                return await find_outdated_gateway(api, issuers.values())
        except GtmError as error:
            return str(error)

    async def try_on_etcd(self, _next_ca):
        """The rotation restarts this etcd itself."""

    async def restart_etcd(self, _ca):
        async with self.etcd_in_use:
            for member in self.world.etcd.members:
                await member.kill()
                await member.start()


def lab_fleet(lifetime):
    values = {"identity": {"renewal": {"lifetime": lifetime}}}
    clusters = [
        {
            "name": name,
            "region": name,
            "context": name,
            "control_plane": name == AWAY,
            "values": {"agent": {"trustDomain": cluster_trust_domain(name)}},
        }
        for name in (HOME, AWAY)
    ]
    return FleetFile.model_validate(
        {"domain": "gtm.internal", "values": {"manager": values, "agent": values}, "clusters": clusters}
    )


async def create_world(stack, pki, processes):
    tls = EtcdTls.of(pki.etcd().directory, pki.etcd_root().directory)
    etcd = await stack.enter_async_context(EtcdCluster(tls=tls))
    credentials = grpc_channel_credentials(pki.etcd_root())
    async with grpc.aio.secure_channel(etcd.endpoints[0], credentials) as channel:
        await bootstrap_etcd(channel, clusters=[HOME, AWAY])
    xds = f"127.0.0.1:{free_port()}"
    return World(
        root=pki.root.parent,
        etcd=etcd,
        pki=pki,
        line_to_etcd=await stack.enter_async_context(TcpProxy(etcd.endpoints[0])),
        line_to_manager=await stack.enter_async_context(TcpProxy(xds)),
        api=f"127.0.0.1:{free_port()}",
        xds=xds,
        processes=processes,
        etcd_tls=True,
    )


async def run_jobs(consumers, store, lifetime, errors):
    open_store = partial(open_etcd, EtcdClientConfig(consumers.world.etcd.endpoints, request_timeout_s=60))
    while True:
        for cluster, job in ((HOME, AGENT_JOB), (AWAY, AGENT_JOB), (AWAY, MANAGER_JOB)):
            settings = replace(job, lifetime=lifetime)
            async with consumers.etcd_in_use:
                job_errors = await run_renewal(settings, store.view(cluster), open_store, datetime.now(UTC))
            errors += [error for error in job_errors if store.CONFLICT not in error]
        await asyncio.sleep(lifetime.total_seconds() / JOB_RUNS_PER_LIFETIME)


async def pass_lifetimes(consumers, store, domains, count):
    world = consumers.world
    for number in range(1, count + 1):
        ends_at = time.monotonic() + domains[0].identity_lifetime.total_seconds()
        if number == count // 5 + 1:
            await rotate_roots(domains, store, consumers, report, timeout_s=120)
        await asyncio.sleep(ends_at - time.monotonic())
        await until_answered(partial(is_whole, world))
        report(f"lifetime {number} of {count}: all agents are fresh and all gateways are synced")
    # An open connection hides an invalid certificate, so force new handshakes.
    await restart_gateways(world)
    await until_answered(partial(is_whole, world))


async def run(lifetime, count):
    fleet = lab_fleet(lifetime)
    domains = managed_trust_domains(fleet, {})
    store = MemorySecrets(plan_secrets(fleet, domains, {}))
    root, token = scratch_dir("certificates"), secrets.token_hex(8)
    outcome, records = Outcome(), root / "requests.jsonl"
    async with AsyncExitStack() as stack:
        stack.push_async_callback(asyncio.to_thread, start_reaper(token, root).end)
        pki = make_pki(root / "pki")
        kubelet = Kubelet(store, pki)
        world = await create_world(stack, pki, ProcessTable(token))
        consumers = LabConsumers(world, kubelet, asyncio.Lock())
        async with asyncio.TaskGroup() as group:
            jobs = run_jobs(consumers, store, domains[0].identity_lifetime, outcome.faults)
            tasks = [group.create_task(kubelet.run()), group.create_task(jobs)]
            await start_world(world)
            report("the load begins")
            started_at = time.monotonic()
            tasks.append(group.create_task(send_load(world, records, per_second=20)))
            await pass_lifetimes(consumers, store, domains, count)
            for task in tasks:
                task.cancel()
        count_requests(records, outcome, started_at)
    return {
        "requests": outcome.requests,
        "failed": outcome.failed,
        "fewest_certificates_of_an_identity": min(kubelet.certificate_counts.values()),
        "errors": outcome.faults if outcome.requests else ["no request was sent"],
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--lifetime", default="1m", help="of each certificate")
    parser.add_argument("--lifetimes", type=int, default=10, help="the length of the run")
    arguments = parser.parse_args()
    configure_logging(level="warning")
    result = asyncio.run(run(arguments.lifetime, arguments.lifetimes))
    print(json.dumps(result, indent=2))
    return 1 if result["errors"] else 0


if __name__ == "__main__":
    sys.exit(main())
