# SPDX-License-Identifier: Apache-2.0
"""Prints the localities of some clients by a state directory's `geoip.bin`, which it first writes if the
GeoIP file exists.

    python geoip_table.py STATE_DIR MMDB CLIENT...
"""

import asyncio
import json
import sys
import time
from ipaddress import ip_address
from pathlib import Path

from gtm.dns.geo.background import SAVED_TABLE, BackgroundGeography
from gtm.dns.geo.client_map import compile_client_map
from gtm.model.document import ClientMapSpec


def wait_for(path):
    while not path.exists():
        time.sleep(0.05)


async def read_file(geography, spec):
    geography.follow(spec)
    task = asyncio.create_task(geography.run(lambda: None))
    await asyncio.to_thread(wait_for, Path(state_dir, SAVED_TABLE))
    task.cancel()


state_dir, mmdb, *clients = sys.argv[1:]
spec, geography = ClientMapSpec(maxmind=mmdb), BackgroundGeography(Path(state_dir))
if Path(mmdb).exists():
    asyncio.run(read_file(geography, spec))
localities = compile_client_map(spec, geography.read(spec))
print(json.dumps([localities.names[localities.locate(ip_address(client))] for client in clients]))
