# SPDX-License-Identifier: Apache-2.0
"""The Let's Encrypt guide, with Pebble as the CA, in a signed zone with two nodes and a secondary."""

import json
import os
import textwrap
from pathlib import Path

from cryptography import x509

from tests.integration.dns_guides.servers import (
    DELEGATION,
    EU,
    SECONDARY,
    SERVICE,
    US,
    bind,
    internet,
    nsd,
    two_sites,
)
from tests.integration.dns_guides.shell import RESOLVER, Guide, needs

# `.ci/setup servers` unpacks certbot and its RFC 2136 plugin here.
UNPACKED = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gtm/certbot/usr"
pytestmark = needs(
    "pebble", f"{UNPACKED}/bin/certbot", "openssl", "dig", "named", "nsd", "unbound", "ldns-signzone"
)

GUIDE, DNSSEC = Guide("docs/dns/lets-encrypt.md"), Guide("docs/dns/dnssec.md")
ZONE = (
    DELEGATION.block("kind: DnsZone")
    + textwrap.indent(GUIDE.block("type: NS"), "    ")
    + f"  dnssec: {{}}\n  transfer: {{allow: [{{address: 0.0.0.0/0}}], notify: [{{server: {SECONDARY}}}]}}\n"
    + SERVICE % ("shop.example.com", "203.0.113.10")
)
NS_RECORDS = DELEGATION.block("IN  NS") + (
    f"shop.example.com. 60 NS secondary.example.com.\nsecondary.example.com. 60 A {SECONDARY}\n"
)
SECONDARY_ZONE = "zone:\n name: shop.example.com\n" + "".join(
    f" allow-notify: {node} NOKEY\n request-xfr: {node} NOKEY\n" for node in (EU, US)
)
# These settings replace the public CA, the system's directories, and the answers to certbot's questions.
CERTBOT = """\
server = https://127.0.0.1:14000/dir
config-dir = /etc/letsencrypt
work-dir = /etc/letsencrypt/work
logs-dir = /etc/letsencrypt/logs
email = hostmaster@example.com
agree-tos = true
no-eff-email = true
non-interactive = true
no-random-sleep-on-renew = true
"""


async def pebble(shell):
    settings = {"listenAddress": "127.0.0.1:14000", "certificate": "cert.pem", "privateKey": "key.pem"}
    shell.write("pebble/pebble.json", json.dumps({"pebble": settings}))
    await shell.output(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem"
        " -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1",
        "pebble",
    )
    shell.write(".config/letsencrypt/cli.ini", CERTBOT)
    shell.environment |= {
        "PATH": f"{UNPACKED}/bin:{shell.environment['PATH']}",
        "PYTHONPATH": f"{UNPACKED}/lib/python3/dist-packages",
        "REQUESTS_CA_BUNDLE": str(shell.path("pebble/cert.pem")),
        "PEBBLE_VA_NOSLEEP": "1",
        "PEBBLE_WFE_NONCEREJECT": "0",
        "PEBBLE_AUTHZREUSE": "0",
    }
    return shell.server(f"pebble -config pebble.json -dnsserver {RESOLVER}:53", "pebble", "Listening on")


async def test_a_wildcard_certificate_is_issued_and_then_renewed_through_the_secondary(shell):
    # With only a loopback interface, certbot and Pebble can reach no real CA or resolver.
    assert await shell.output("ip -brief link show up | cut -d' ' -f1") == "lo\n"
    await shell.output(DNSSEC.block("keys generate"))
    await shell.output(GUIDE.block("tsig-keygen"))
    async with (
        await pebble(shell),
        internet(shell, NS_RECORDS + await shell.output(DNSSEC.block("gtm dns ds"))),
        bind(shell, "203.0.113.80", GUIDE.block("update-policy")),
        nsd(shell, SECONDARY, SECONDARY_ZONE),
    ):
        async with two_sites(shell, DNSSEC.block("gtm up"), ZONE):
            for server in (EU, US, SECONDARY):
                referral = f"dig @{server} _acme-challenge.shop.example.com TXT"
                await shell.until_output(referral, r"\sNS\s+acme\.shop\.example\.com\.$")
            await shell.until_output("dig www.shop.example.com", "flags: qr rd ra ad;")
            # Pebble fails a challenge if one DNS response takes more than 2 s.
            await shell.until_output(GUIDE.block("certbot certonly"), deadline_s=240)
            await shell.until_output("gtm dns check", directory="eu")

        pem = shell.path(f"{GUIDE.inline('/live/')}/cert.pem").read_bytes()
        names = x509.load_pem_x509_certificate(pem).extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        )
        assert {name.value for name in names.value} == {"shop.example.com", "*.shop.example.com"}
        await shell.until_output(GUIDE.block("certbot renew"), "renewals succeeded", deadline_s=240)
