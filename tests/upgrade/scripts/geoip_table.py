# SPDX-License-Identifier: Apache-2.0
"""Prints the localities of some clients by a state directory's `geoip.bin`, which it first writes if the
GeoIP file exists.

    python geoip_table.py STATE_DIR MMDB CLIENT...
"""

import asyncio
import json
import sys
from ipaddress import ip_address
from pathlib import Path

from gtm.dns.geo.background import BackgroundGeography
from gtm.dns.geo.client_map import compile_client_map
from gtm.model.document import ClientMapSpec


async def read_file(geography, spec):
    """Return once the table is being saved. `asyncio.run` waits for that thread."""
    is_read = asyncio.Event()
    geography.follow(spec)
    task = asyncio.create_task(geography.run(is_read.set))
    await is_read.wait()
    task.cancel()


state_dir, mmdb, *clients = sys.argv[1:]
spec, geography = ClientMapSpec(maxmind=mmdb), BackgroundGeography(Path(state_dir))
if Path(mmdb).exists():
    asyncio.run(read_file(geography, spec))
localities = compile_client_map(spec, geography.read(spec))
print(json.dumps([localities.names[localities.locate(ip_address(client))] for client in clients]))
