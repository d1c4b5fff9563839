# SPDX-License-Identifier: Apache-2.0
"""`gtm up` with host name targets and a failing resolver, as Route 53 and an NSD secondary see it."""

import json
import socket
import sys

import pytest

from tests.integration.dns.test_secondaries import HOST, NSD, running
from tests.integration.dns.test_secondaries import until as until_secondary
from tests.integration.hosted_dns.test_processes import until_status
from tests.support.hosted_failover import PRIMARY, STANDBY, until_published
from tests.support.standalone import Standalone

pytestmark = pytest.mark.integration

LABEL = HOST.removesuffix(".example.com")
GTM_WITH_RESOLVER = """
import json, os, runpy, socket

system_getaddrinfo = socket.getaddrinfo

def getaddrinfo(host, *arguments, **options):
    if str(host).endswith(".test"):
        host = json.loads(os.environ["HOSTS"]).get(host, socket.EAI_AGAIN)
    if isinstance(host, int):
        raise socket.gaierror(host, "lookup failed")
    return system_getaddrinfo(host, *arguments, **options)

socket.getaddrinfo = getaddrinfo
runpy.run_module("gtm.cli.app", run_name="__main__")
"""


def write_file(up, secondary_port, target, all_down="failOpen"):
    specs = {
        "DnsZone": {
            "origin": "example.com",
            "soa": {"mname": "ns.example.com", "rname": "admin.example.com"},
            "ns": ["ns.example.com"],
            "records": [{"name": name, "type": "A", "values": ["127.0.0.99"]} for name in ("ns", "*")],
            "transfer": {
                "allow": [{"address": "127.0.0.1/32"}],
                "notify": [{"server": f"127.0.0.1:{secondary_port}"}],
            },
        },
        "DnsPublication": {
            "zone": "example.com",
            "owner": "test",
            "adopt": True,
            "route53": {"takeoverAfter": "4s"},
        },
        "GlobalService": {
            "hosts": [HOST, "b.example.com", "c.example.com", "d.example.com"],
            "targets": [{"cluster": "fra", "address": target}],
            "routing": {"allDown": all_down},
        },
    }
    resources = []
    for kind, spec in specs.items():
        metadata = {"name": "web"} | ({"namespace": "shop"} if kind == "GlobalService" else {})
        resources.append(
            {"apiVersion": "gtm.internal/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}
        )
    up.file.write_text("\n---\n".join(map(json.dumps, resources)))


async def test_records_survive_a_takeover_without_a_resolver_and_follow_no_data(route53, tmp_path):
    first, second = Standalone(tmp_path, "first"), Standalone(tmp_path, "second")
    second.port = first.port
    for up, hosts in (
        (first, {"old.test": PRIMARY}),
        (second, {"new.test": STANDBY, "gone.test": socket.EAI_NONAME}),
    ):
        up.program = (sys.executable, "-c", GTM_WITH_RESOLVER)
        up.environment = route53.environment | {"HOSTS": json.dumps(hosts)}
        up.words[up.words.index("--listen") + 1] = f"127.0.0.1:{up.port}"
    with running("nsd", NSD.replace(" secondary\n", " NOKEY\n"), tmp_path, first.port) as (port, _):

        async def until_served(up, *addresses):
            await up.until_answer(HOST, *addresses)
            await until_published(route53, LABEL, *addresses)
            await until_secondary(port, set(addresses))

        write_file(first, port, "old.test")
        async with first.running():
            await until_served(first, PRIMARY)
        write_file(second, port, "old.test")
        async with second.running():
            await until_status(second, 1, "stay in effect and do not follow the plan")
            await until_served(second, PRIMARY)
            write_file(second, port, "new.test")
            await until_served(second, STANDBY)
            write_file(second, port, "gone.test")
            await until_status(second, 1, "cannot resolve gone.test")
            await until_status(second, 1, "stay in effect and do not follow the plan")
            await until_served(second, STANDBY)
            write_file(second, port, "gone.test", "noData")
            await until_served(second)
