# SPDX-License-Identifier: Apache-2.0
"""NSD, Knot and BIND as secondaries of real workers: transfers, NOTIFY and the loss of the primary."""

import asyncio
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import dns.asyncquery
import dns.exception
import dns.message
import dns.query
import pytest
from prometheus_client import CollectorRegistry

from gtm.dns.answer_table.table import AnswerTable
from gtm.dns.config import ServerOptions
from gtm.dns.supervisor.standalone import WorkerPool
from gtm.dns.table import compile_table
from gtm.dns.zone import parse_zone
from gtm.model.document import TransferPart
from tests.conformance.peers import installed
from tests.support.dns import CLIENT_MAP, ZONE, plan, route, service
from tests.support.dns_transfer import ALLOW_ALL, zone_of
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

SECRET = "c2VjcmV0IG9mIHRoZSB0ZXN0cywgMzIgYnl0ZXMgaW4gYWxsLg=="
HOST = "web.shop.example.com"
NSD = """\
server:
 ip-address: 127.0.0.1@{port}
 username: ""
 zonesdir: "{folder}"
 database: ""
 pidfile: "{folder}/pid"
 xfrdfile: "{folder}/xfrd"
 zonelistfile: "{folder}/list"
 xfrdir: "{folder}"
 logfile: "{folder}/log"
 xfrd-reload-timeout: 0
remote-control:
 control-enable: no
key:
 name: "secondary"
 algorithm: hmac-sha256
 secret: "{secret}"
zone:
 name: "example.com"
 zonefile: "zone"
 allow-notify: 127.0.0.1 secondary
 request-xfr: 127.0.0.1@{primary} secondary
"""
KNOT = """\
server:
  rundir: {folder}
  listen: 127.0.0.1@{port}
log:
  - target: {folder}/log
    any: info
database:
  storage: {folder}/db
key:
  - id: secondary
    algorithm: hmac-sha256
    secret: {secret}
remote:
  - id: gtm
    address: 127.0.0.1@{primary}
    key: secondary
acl:
  - id: gtm
    key: secondary
    action: notify
zone:
  - domain: example.com
    storage: {folder}
    master: gtm
    acl: gtm
"""
BIND = """\
options {{ directory "{folder}"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
  pid-file "{folder}/pid"; session-keyfile "{folder}/session.key"; lock-file none; recursion no;
  dnssec-validation no; allow-query {{ any; }}; transfer-source 127.0.0.1; }};
controls {{ }};
key "secondary" {{ algorithm hmac-sha256; secret "{secret}"; }};
zone "example.com" {{ type secondary; file "zone"; masterfile-format text; notify no;
  primaries {{ 127.0.0.1 port {primary} key secondary; }}; allow-notify {{ key secondary; }}; }};
"""
SERVERS = {
    "nsd": (NSD, ["nsd", "-d", "-c"]),
    "knot": (KNOT, ["knotd", "-c"]),
    "bind": (BIND, ["named", "-f", "-n", "1", "-c"]),
}


@pytest.fixture(params=SERVERS)
def secondary(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[int, int]]:
    """Start a secondary, and yield its port and the port of its configured primary."""
    with running(request.param, SERVERS[request.param][0], tmp_path) as ports:
        yield ports


@contextmanager
def running(kind: str, template: str, tmp_path: Path, primary: int = 0) -> Iterator[tuple[int, int]]:
    """A server with this configuration; yields its port and its primary's."""
    program, *options = SERVERS[kind][1]
    path = installed(program)
    if path is None:
        pytest.skip(f"{program} isn't installed (.ci/setup servers)")
    folder = tmp_path / kind
    (folder / "db").mkdir(parents=True)
    port, primary = free_port(), primary or free_port()
    config = folder / "config"
    config.write_text(template.format(folder=folder, port=port, primary=primary, secret=SECRET))
    with open(folder / "output", "w") as output:
        process = subprocess.Popen([path, *options, str(config)], stdout=output, stderr=output)
        try:
            yield port, primary
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(30)


def published(serial: int, port: int, **weights: int) -> AnswerTable:
    """The zone with the service's weights, for a secondary at this port."""
    rules = TransferPart.model_validate(
        {"allow": [{"key": "secondary"}], "notify": [{"server": f"127.0.0.1:{port}", "key": "secondary"}]}
    )
    routing = plan(5, web=service(route("east", **weights), route("west", **weights)))
    return compile_table([zone_of(ZONE, rules)], routing, CLIENT_MAP, serial=serial)


async def until(port: int, wanted: set[str]) -> None:
    """Ask the secondary until it has these addresses."""
    query = dns.message.make_query(HOST, "A", flags=0)

    async def holds() -> bool:
        try:
            reply = await dns.asyncquery.udp(query, "127.0.0.1", timeout=1, port=port)
        except OSError, dns.exception.DNSException:
            return False
        return {item.to_text() for rrset in reply.answer for item in rrset} == wanted

    await until_answered(holds)


async def test_a_secondary_follows_changes_and_keeps_serving_without_the_primary(
    secondary: tuple[int, int], tmp_path: Path
) -> None:
    """Covers TSIG, NOTIFY and IXFR together."""
    port, primary = secondary
    keys = tmp_path / "keys"
    keys.write_text(f'key "secondary" {{ algorithm hmac-sha256; secret "{SECRET}"; }};\n')
    keys.chmod(0o600)
    registry = CollectorRegistry()
    options = ServerOptions(key_files=(str(keys),))
    async with WorkerPool([("127.0.0.1", primary)], 2, tmp_path / "state", registry, options=options) as pool:
        await pool.publish(published(7, port, eu=100))
        await until(port, {"203.0.113.1", "203.0.113.2"})
        await pool.publish(published(8, port, us=100))
        await until(port, {"203.0.113.11"})
        await pool.publish(published(9, port, eu=1, us=99))
        await until(port, {"203.0.113.1", "203.0.113.2", "203.0.113.11"})
    query = dns.message.make_query("www.example.com", "A", flags=0)
    reply = await asyncio.to_thread(dns.query.udp, query, "127.0.0.1", timeout=45, port=port)
    assert len(reply.answer[0]) == 2
    assert (registry.get_sample_value("gtm_dns_notifies_total", {"outcome": "heard"}) or 0) >= 1


CATALOG = """\
server:
  rundir: {folder}
  listen: 127.0.0.1@{port}
log:
  - target: {folder}/log
    any: info
database:
  storage: {folder}/db
remote:
  - id: gtm
    address: 127.0.0.1@{primary}
template:
  - id: default
    storage: {folder}
  - id: member
    storage: {folder}
    master: gtm
zone:
  - domain: catalog.test
    master: gtm
    catalog-role: interpret
    catalog-template: member
"""


BIND_CATALOG = """\
options {{ directory "{folder}"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
  pid-file "{folder}/pid"; session-keyfile "{folder}/session.key"; lock-file none; recursion no;
  dnssec-validation no; allow-query {{ any; }}; transfer-source 127.0.0.1;
  catalog-zones {{ zone "catalog.test" default-primaries {{ 127.0.0.1 port {primary}; }}; }}; }};
controls {{ }};
zone "catalog.test" {{ type secondary; file "catalog"; primaries {{ 127.0.0.1 port {primary}; }}; }};
"""


@pytest.mark.parametrize(("kind", "template"), [("knot", CATALOG), ("bind", BIND_CATALOG)])
async def test_a_secondary_transfers_the_member_zones_of_a_catalog(
    kind: str, template: str, tmp_path: Path
) -> None:
    """RFC 9432: the secondary's own configuration does not name the member zone."""
    stub = "@ SOA invalid. invalid. 1 60 60 3600 0\n@ NS invalid.\n"
    catalog = replace(parse_zone(stub, "catalog.test"), transfer=ALLOW_ALL, catalog=True)
    primary = free_port()
    async with WorkerPool([("127.0.0.1", primary)], 1, tmp_path / "state", CollectorRegistry()) as pool:
        await pool.publish(compile_table([catalog, zone_of(ZONE)], plan(), CLIENT_MAP))
        # The secondary starts last, because BIND backs off if its first attempt fails.
        with running(kind, template, tmp_path, primary) as (port, _):
            await until(port, {"203.0.113.11"})
