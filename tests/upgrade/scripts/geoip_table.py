# SPDX-License-Identifier: Apache-2.0
"""Prints the localities of some clients by a state directory's `geoip.bin`.

The arguments are the directory, a ClientMap's spec as JSON, and the clients' addresses.
"""

import json
import sys
from ipaddress import ip_address
from pathlib import Path

from gtm.dns.geo.background import BackgroundGeography
from gtm.dns.geo.client_map import compile_client_map
from gtm.model.document import ClientMapSpec

state_dir, spec_json, *clients = sys.argv[1:]
spec = ClientMapSpec.model_validate_json(spec_json)
localities = compile_client_map(spec, BackgroundGeography(Path(state_dir)).read(spec))
print(json.dumps([localities.names[localities.locate(ip_address(client))] for client in clients]))
