# SPDX-License-Identifier: Apache-2.0
"""Measures the gateways' CPU time for PostgreSQL traffic with the caller's identity, and without it.

    python -m tests.benchmarks.database_identity

Two single-active services share one server, the gateways and an injected sidecar. One is STRICT and allows
one service account. They take turns, and a ratio is the median over the rounds. The script needs root.
It fails unless the caller's gateway rejects plaintext for the STRICT service and accepts it for the other.
"""

import asyncio
import hashlib
import json
import secrets
import tempfile
from functools import partial
from pathlib import Path
from statistics import median

import yaml

from gtm.identity.ca.operations import init_trust_domain
from gtm.model.document_base import API_VERSION
from gtm.model.ids import ServiceKey
from gtm.model.interception import ExportedKubernetesService
from gtm.runtime.telemetry.log import configure_logging
from tests.benchmarks.database import (
    ADDRESSES,
    MODES,
    Proxy,
    is_serving,
    run_pgbench,
    serve_databases,
    wait_until_serving,
)
from tests.integration.agent.two_clusters import two_clusters
from tests.support import pods
from tests.support.agent_sidecars import injected_sidecar, intercepted_network
from tests.support.gateway_world import policy_document
from tests.support.ports import free_port
from tests.support.postgres import running_postgres

_ROUNDS = {"query": 6, "connect": 4}
"""The numbers are even, so that each service goes first equally often."""
# The fleet's own service shop/db has Istio rules that the control would lack.
_IDENTITY, _PLAIN = ServiceKey("shop", "strict"), ServiceKey("shop", "plain")
_CLUSTER_IPS = {_IDENTITY: "172.30.0.10", _PLAIN: "172.30.0.11"}


def identity_policies(ca):
    def document(api_version, kind, spec, **metadata):
        manifest = {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}
        return policy_document(json.dumps(manifest))

    policy = partial(document, "security.istio.io/v1", namespace="shop", name=_IDENTITY.name)
    selector = {"selector": {"matchLabels": {"app": _IDENTITY.name}}}
    mesh = {"trustDomain": ca.trust_domain, "trustBundle": ca.bundle().pem().decode()}
    rule = {"from": [{"source": {"principals": ["cluster.local/ns/shop/sa/orders"]}}]}
    return [
        document(API_VERSION, "WorkloadIdentity", {"enforce": True, "meshes": [mesh]}, name="default"),
        policy("PeerAuthentication", selector | {"mtls": {"mode": "STRICT"}}),
        policy("AuthorizationPolicy", selector | {"rules": [rule]}),
    ]


def enable_sidecars(ca_directory, token, fleet):
    digest = hashlib.sha256(token.encode()).hexdigest()
    for site in (fleet.eu, fleet.us):
        site.agent_settings["sidecars"] = {
            "listen": f"127.0.0.1:{free_port()}",
            "ca": str(ca_directory),
            "workloads": [{"namespace": "shop", "service_account": "orders", "token_sha256": digest}],
        }


def callers_sidecar(site, mode, token, plain_port):
    """The control dials its own Service, because only kube-proxy routes `gtm-NAME` without an identity."""
    plain = ExportedKubernetesService(
        key=_PLAIN,
        intercepted_cluster_ips=(_CLUSTER_IPS[_PLAIN],),
        selector=frozenset(),
        target_ports=((plain_port, plain_port),),
    )
    return injected_sidecar(
        site.directory / f"sidecar-{mode}",
        site.directory / "agent.yaml",
        token=token,
        egress_addresses={(site.address, site.egress)},
        exported=[plain],
        imported_ips={_IDENTITY: _CLUSTER_IPS[_IDENTITY]},
    )


async def check_plaintext(server, site, ports):
    """Raise RuntimeError unless a caller without a sidecar reaches the control, and only the control."""
    if not await is_serving(server, Proxy(site.address, ports[_PLAIN], ())):
        raise RuntimeError(f"the gateway in {site.name} rejects plaintext for {_PLAIN}")
    if await is_serving(server, Proxy(site.address, ports[_IDENTITY], ())):
        raise RuntimeError(f"the gateway in {site.name} accepts plaintext for {_IDENTITY}")


async def microseconds_per_transaction(server, proxy, sidecar, workload):
    meters = {"gateways": proxy, "sidecar": proxy._replace(pids=(sidecar.pid,))}

    async def run(load):
        before_s = {name: meter.cpu_s() for name, meter in meters.items()}
        count = await run_pgbench(server, proxy, load)
        return count, {name: meter.cpu_s() - before_s[name] for name, meter in meters.items()}

    transactions, used_s = await run(workload)
    if workload == "query":
        # Subtract the clients' handshakes, or the ratio would depend on the length of a round.
        first_queries, setup_s = await run("first_query")
        transactions -= first_queries
        used_s = {name: used_s[name] - setup_s[name] for name in meters}
    return {name: used_s[name] / transactions * 1e6 for name in meters}


async def compare(server, proxies, sidecar, workload, label):
    """Print the costs at the gateways and at the sidecar, and return the gateways' ratio."""
    rounds = {key: [] for key in proxies}
    for number in range(_ROUNDS[workload]):
        for key in sorted(proxies, reverse=number % 2 == 1):
            rounds[key].append(await microseconds_per_transaction(server, proxies[key], sidecar, workload))
    medians = {}
    for meter in ("gateways", "sidecar"):
        identity, plain = ([costs[meter] for costs in rounds[key]] for key in (_IDENTITY, _PLAIN))
        quotients = [own / control for own, control in zip(identity, plain, strict=True)]
        medians[meter] = median(quotients)
        print(
            f"{label}, {workload}, {meter}: {median(identity):.0f} microseconds with identity, "
            f"{median(plain):.0f} without; "
            f"ratio {medians[meter]:.2f} ({min(quotients):.2f} to {max(quotients):.2f})",
            flush=True,
        )
    return medians["gateways"]


async def measure_callers(fleet, server, mode, ports, token):
    results = {}
    for caller, site in (("local", fleet.eu), ("remote", fleet.us)):
        gateways = tuple({site.envoy.pid, fleet.eu.envoy.pid})
        proxies = {key: Proxy(_CLUSTER_IPS[key], port, gateways) for key, port in ports.items()}
        async with callers_sidecar(site, mode, token, ports[_PLAIN]) as sidecar:
            for proxy in proxies.values():
                await wait_until_serving(server, proxy)
            await check_plaintext(server, site, ports)
            label = f"{mode}, {caller} caller"
            results[f"{mode}_id_{caller}"] = await compare(server, proxies, sidecar, "query", label)
            await compare(server, proxies, sidecar, "connect", label)
    return results


async def measure(directory):
    ca, token = init_trust_domain(directory / "workload-ca", "workloads.example"), secrets.token_hex()
    results, ports = {}, {key: free_port() for key in _CLUSTER_IPS}
    async with (
        running_postgres(ADDRESSES["eu"], free_port()) as server,
        two_clusters(directory, partial(enable_sidecars, directory / "workload-ca", token)) as fleet,
    ):
        await fleet.apply(*identity_policies(ca))
        for mode in MODES:
            await serve_databases(fleet, server, mode, ports)
            results |= await measure_callers(fleet, server, mode, ports, token)
    return results


def ratios():
    if pods.SKIP_REASON:
        raise RuntimeError(pods.SKIP_REASON)
    configure_logging("error")
    with tempfile.TemporaryDirectory(prefix="gtm-identity-") as directory, intercepted_network():
        return asyncio.run(measure(Path(directory)))


if __name__ == "__main__":
    print(yaml.safe_dump({name: round(ratio, 2) for name, ratio in ratios().items()}))
