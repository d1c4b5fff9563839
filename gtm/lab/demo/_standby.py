# SPDX-License-Identifier: Apache-2.0
"""Adds a database in eu, its standby in us, their hooks and a RecoveryPlan to a running lab."""

import asyncio
import shlex
import sys
from functools import partial

import yaml

from gtm.lab.demo import _database
from gtm.lab.hooks import install_hook
from gtm.lab.lab import Lab
from gtm.lab.process import ProcessSpec
from gtm.lab.setup.config_files import FreePorts
from gtm.model.document_base import API_VERSION
from gtm.model.errors import ConfigError, GuardRefused
from gtm.runtime.files.atomic import replacing
from gtm.runtime.retry import Backoff

_PROGRAM = (sys.executable, "-I", "-S", _database.__file__)
_START_WITHIN_S = 60.0
_MANIFEST = """
apiVersion: {api_version}
kind: GlobalService
metadata: {{namespace: shop, name: db}}
spec:
  ports: [{{name: sql, port: {port}, protocol: TCP}}]
  routing: {{singleActive: manual}}
---
apiVersion: {api_version}
kind: RecoveryPlan
metadata: {{namespace: shop, name: shop}}
spec:
  clusters: [eu, us]
  objectives: {{dataLoss: 1m, outage: 2m}}
  steps:
    - switchover: {{service: db, check: db-check, demote: db-demote, promote: db-promote}}
    - move: {{services: [checkout]}}
"""


async def add_database(lab: Lab) -> str:
    """Return the address at which clients in us reach shop/db through their gateway."""
    gateway = lab.topology.cluster("us").gateways[0].address
    port = FreePorts()("")  # Every gateway listens on it, so it must be free on all addresses.
    hosts = {site: f"127.0.{lab.topology.cluster(site).subnet_octet}.71" for site in ("eu", "us")}
    for site, peer in (("eu", "us"), ("us", "eu")):
        await _start_server(lab, site, f"{hosts[site]}:{port}", f"{hosts[peer]}:{port}")
        _export(lab, site, hosts[site], port)
    promote = partial(asyncio.to_thread, _database.query, f"{hosts['eu']}:{port}", "promote")
    await Backoff(0.1, 1.0).call(promote, retry_on=OSError, timeout_s=_START_WITHIN_S)
    async with lab.client() as api:
        text = _MANIFEST.format(api_version=API_VERSION, port=port)
        await api.post("documents", {"text": text, "reason": "demo"})
        open_eu = partial(api.switchover, "shop/db", "eu", reason="demo")
        await Backoff(0.2, 1.0).call(open_eu, retry_on=(ConfigError, GuardRefused), timeout_s=_START_WITHIN_S)
    return f"{gateway}:{port}"


async def _start_server(lab: Lab, site: str, address: str, peer: str) -> None:
    name = f"db-{site}"
    spec = ProcessSpec(
        name=name,
        site=site,
        role="database",
        command=[*_PROGRAM, "serve", address, peer, str(lab.paths.data_dir / f"{name}.sqlite")],
        log=lab.paths.log(name),
        unix_group_id=lab.links.unix_group_id(site),
    )
    await lab.processes.start(spec)
    for role in ("check", "demote", "promote"):
        install_hook(
            lab.paths.hooks(site), "shop", f"db-{role}", role, shlex.join([*_PROGRAM, "hook", address])
        )


def _export(lab: Lab, site: str, host: str, port: int) -> None:
    path = lab.paths.services(site)
    database = {
        "namespace": "shop",
        "name": "db",
        "port": port,
        "protocol": "TCP",
        "health_check": {"protocol": "TCP", "interval": "1s", "timeout": "1s", "rise": 1},
        "endpoints": [{"address": host, "port": port}],
    }
    services = [*yaml.safe_load(path.read_text())["services"], database]
    with replacing(path, "services.new") as temporary:
        temporary.write_text(yaml.safe_dump({"services": services}))
