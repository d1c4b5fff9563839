# SPDX-License-Identifier: Apache-2.0
"""Two `gtm up` nodes for one zone, on loopback addresses with one port. Neither can find the other's API."""

import json
import secrets

from tests.support.mmdb import write_mmdb
from tests.support.ports import free_port
from tests.support.secondaries import NODE_A, NODE_B, ORIGIN
from tests.support.standalone import Standalone
from tests.support.waiting import until

EU, US = "127.0.38.1", "127.0.38.2"
MAIL = {"name": "@", "type": "MX", "values": ["10 mail.example.net."]}


def resources(
    *, us=US, services=("www", "api"), name_servers=(NODE_A, NODE_B), mail=MAIL, check_port=0, **zone
):
    """Clients in 10.2.0.0/16 get us, and all others get eu. The service `api` is weighted instead."""
    names = [f"ns{number}" for number, _ in enumerate(name_servers, 1)]
    glue = [{"name": name, "type": "A", "values": [ip]} for name, ip in zip(names, name_servers, strict=True)]
    geoip_file = zone.pop("geoip_file", None)
    zone |= {
        "origin": ORIGIN,
        "soa": {"mname": f"ns1.{ORIGIN}", "rname": f"admin.{ORIGIN}"},
        "ns": [f"{name}.{ORIGIN}" for name in names],
        "records": [*glue, mail],
    }
    us_clients = {"countries": ["US"]} if geoip_file else {"cidrs": ["10.2.0.0/16"]}
    localities = [
        {"name": "eu", "locality": {"region": "eu"}},
        {"name": "us", "locality": {"region": "us"}, **us_clients},
    ]
    client_map = {"default": "eu", "localities": localities}
    if geoip_file:
        write_mmdb(geoip_file, {"198.51.100.0/24": {"country": {"iso_code": "US"}}})
        client_map["maxmind"] = str(geoip_file)
    specs = [("DnsZone", {"name": "shop"}, zone), ("ClientMap", {"name": "default"}, client_map)]
    specs += [
        ("Cluster", {"name": name}, {"locality": {"region": name}, "trustDomain": f"{name}.test"})
        for name in ("eu", "us")
    ]
    for name in services:
        targets = [{"cluster": "eu", "address": EU}, {"cluster": "us", "address": us}]
        spec = {"hosts": [f"{name}.{ORIGIN}"], "targets": targets}
        if check_port:
            spec["healthCheck"] = {"port": check_port, "interval": "200ms", "timeout": "20s", "fall": 1}
        if name == "api":
            spec["routing"] = {"strategy": "weighted", "weights": {"eu": 70, "us": 30}}
        specs.append(("GlobalService", {"namespace": "shop", "name": name}, spec))
    return "\n---\n".join(
        json.dumps({"apiVersion": "gtm.internal/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
        for kind, metadata, spec in specs
    )


def node_pair(root, text):
    port, nodes = free_port(), []
    for name, address in (("a", NODE_A), ("b", NODE_B)):
        (root / name).mkdir()
        up = Standalone(root / name)
        up.port, up.dns = port, f"{address}:{port}"
        up.words[up.words.index("--listen") + 1] = up.dns
        up.file.write_text(text)
        nodes.append(up)
    return nodes


def make_peers(nodes, settings=""):
    port, text = free_port(), secrets.token_hex(32)
    for up in nodes:
        secret = up.directory / "peers.secret"
        secret.write_text(text)
        secret.chmod(0o600)
        peers = f"peers:\n  nodes: [{NODE_A}:{port}, {NODE_B}:{port}]\n  secret_file: peers.secret\n"
        (up.directory / "settings.yaml").write_text(peers + settings)
        up.words += ["-c", str(up.directory / "settings.yaml")]


async def reload(up, text):
    """Replace the file, and wait until the node has loaded it."""
    loads = up.log.read_text().count("file_loaded")
    up.file.write_text(text)
    await until(lambda: up.log.read_text().count("file_loaded") > loads)
