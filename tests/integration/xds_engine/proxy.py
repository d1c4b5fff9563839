# SPDX-License-Identifier: Apache-2.0
"""A real Envoy that takes everything from a local server, over ADS or over one stream a type."""

import asyncio
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from tests.integration.xds_engine.config import own_stream
from tests.support import exits
from tests.support.envoy import get_envoy_path
from tests.support.waiting import until

DEADLINE_S = 90.0


class Proxy:
    """A running Envoy and its admin interface."""

    def __init__(self, process: asyncio.subprocess.Process, admin: str, http: aiohttp.ClientSession) -> None:
        self.process = process
        self.address = admin
        self._admin = admin
        self._http = http

    async def admin(self, path: str) -> Any:
        """A page of the admin interface, as JSON."""
        async with self._http.get(f"http://{self._admin}{path}") as answer:
            return json.loads(await answer.text())

    async def stats(self, prefix: str) -> dict[str, int]:
        """Counters and gauges whose names begin with `prefix`."""
        page = await self.admin(f"/stats?format=json&filter=^{prefix}")
        return {stat["name"]: stat["value"] for stat in page["stats"] if "name" in stat}

    async def text(self, name: str) -> str:
        """A statistic that is text."""
        async with self._http.get(f"http://{self._admin}/stats?type=TextReadouts&filter=^{name}$") as answer:
            return (await answer.text()).partition(": ")[2].strip().strip('"')


def _dynamic(*, delta: bool, aggregated: bool) -> dict[str, Any]:
    if not aggregated:
        return {"cdsConfig": own_stream(delta=delta), "ldsConfig": own_stream(delta=delta)}
    stream = own_stream(delta=delta)["apiConfigSource"]
    ads = {"ads": {}, "resourceApiVersion": "V3"}
    return {"adsConfig": stream, "cdsConfig": ads, "ldsConfig": ads}


def _bootstrap(
    xds_port: int, *, delta: bool, aggregated: bool, node_id: str, features: Sequence[str]
) -> dict[str, Any]:
    socket = {"address": "127.0.0.1", "portValue": xds_port}
    http2 = {
        "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
            "explicitHttpConfig": {"http2ProtocolOptions": {}},
        }
    }
    return {
        "node": {"id": node_id, "cluster": "gateways", "clientFeatures": list(features)},
        "bootstrapExtensions": [
            {
                "name": "envoy.bootstrap.internal_listener",
                "typedConfig": {
                    "@type": "type.googleapis.com/"
                    "envoy.extensions.bootstrap.internal_listener.v3.InternalListener"
                },
            }
        ],
        "admin": {"address": {"socketAddress": {"address": "127.0.0.1", "portValue": 0}}},
        "dynamicResources": _dynamic(delta=delta, aggregated=aggregated),
        "layeredRuntime": {
            "layers": [
                {"name": "rtds", "rtdsLayer": {"name": "settings", "rtdsConfig": own_stream(delta=delta)}}
            ]
            if not aggregated
            else []
        },
        "staticResources": {
            "clusters": [
                {
                    "name": "xds",
                    "type": "STATIC",
                    "connectTimeout": "1s",
                    "typedExtensionProtocolOptions": http2,
                    "loadAssignment": {
                        "clusterName": "xds",
                        "endpoints": [
                            {"lbEndpoints": [{"endpoint": {"address": {"socketAddress": socket}}}]}
                        ],
                    },
                }
            ]
        },
    }


@asynccontextmanager
async def run_proxy(
    folder: Path,
    xds_port: int,
    *,
    delta: bool,
    node_id: str,
    aggregated: bool = True,
    features: Sequence[str] = (),
) -> AsyncIterator[Proxy]:
    """An Envoy from start to end; its output is in `folder`."""
    config = folder / "envoy.json"
    admin_file = folder / "admin"
    bootstrap = _bootstrap(xds_port, delta=delta, aggregated=aggregated, node_id=node_id, features=features)
    config.write_text(json.dumps(bootstrap))
    arguments = ["-c", str(config), "--admin-address-path", str(admin_file), "--concurrency", "1"]
    arguments += ["--disable-hot-restart", "--log-level", "warning", "--log-path", str(folder / "envoy.log")]
    process = await asyncio.create_subprocess_exec(get_envoy_path(), *arguments, cwd=folder)
    exits.watch(process, f"the Envoy {node_id}", folder / "envoy.log")
    try:
        async with aiohttp.ClientSession() as http:
            yield Proxy(process, await _admin_address(admin_file, process), http)
    finally:
        exits.expect_exit(process)
        if process.returncode is None:
            process.kill()
        await process.wait()


async def _admin_address(path: Path, process: asyncio.subprocess.Process) -> str:
    await until(lambda: bool(_read(path)) or process.returncode is not None, DEADLINE_S)
    address = _read(path)
    assert address, f"Envoy ended: {_read(path.parent / 'envoy.log')}"
    return address


def _read(path: Path) -> str:
    return path.read_text() if path.exists() else ""
