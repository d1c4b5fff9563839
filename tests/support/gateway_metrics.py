# SPDX-License-Identifier: Apache-2.0
"""Reads a gateway's metrics, directly or through a real Prometheus."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import aiohttp
import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.support.ports import free_port


async def counts(site, *labels, metric="istio_requests_total"):
    """Return a gateway's counts, summed by these labels. A missing label is None."""
    async with aiohttp.ClientSession() as session, session.get(f"http://{site.metrics}/metrics") as response:
        lines = [line for line in (await response.text()).splitlines() if line.startswith(metric + "{")]
    found = Counter()
    for family in text_string_to_metric_families("\n".join(lines)):
        for sample in family.samples:
            found[tuple(sample.labels.get(name) for name in labels)] += int(sample.value)
    return found


@asynccontextmanager
async def prometheus(folder, targets, session):
    """Run a Prometheus without relabelling rules, and yield a function that evaluates a query."""
    job = {"job_name": "gateways", "scrape_interval": "1s", "static_configs": [{"targets": targets}]}
    (folder / "prometheus.yml").write_text(yaml.safe_dump({"scrape_configs": [job]}))
    address = f"127.0.0.1:{free_port()}"

    async def query(text):
        try:
            async with session.get(f"http://{address}/api/v1/query", params={"query": text}) as response:
                rows = (await response.json())["data"]["result"] if response.status != 503 else []
        except aiohttp.ClientConnectionError:
            return {}
        return {tuple(row["metric"].values()): float(row["value"][1]) for row in rows}

    with (folder / "prometheus.log").open("wb") as log:
        arguments = ("--config.file=prometheus.yml", f"--web.listen-address={address}")
        process = await asyncio.create_subprocess_exec("prometheus", *arguments, cwd=folder, stderr=log)
    try:
        yield query
    finally:
        process.kill()
        await process.wait()
