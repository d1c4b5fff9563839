# SPDX-License-Identifier: Apache-2.0
"""The guide "A name in production", from its second step on. A shell runs the systemd unit's command."""

import re

from tests.architecture.tree import ROOT
from tests.integration.dns_guides.servers import EU, US, internet
from tests.integration.dns_guides.shell import Guide, needs
from tests.support.checked_servers import Ca, Site, server_context

pytestmark = needs("dig", "nsd", "unbound", "ldns-signzone", "openssl")

GUIDE = Guide("docs/start/production.md")
PRIMARY, STANDBY = "192.0.2.10", "198.51.100.10"
SHORT_TTL = "  dns: {ttl: {min: 1s, max: 2s}}\n"
"""With the guide's default, the drain would wait for a minute."""


def name_server(shell, site, address):
    unit = (ROOT / "deploy/systemd/gtm-up.service").read_text()
    (command,) = re.findall(r"^ExecStart=/opt/gtm/bin/(.*)", unit, re.MULTILINE)
    shell.write(f"{site}/up.env", GUIDE.block("LISTEN=").replace(f"LISTEN={EU}", f"LISTEN={address}"))
    shell.write(f"{site}/start", f"set -a; . ./up.env; exec {command.replace('/var/lib/gtm/up', 'state')}")
    return shell.server("bash start", site, "gtm is serving")


async def test_the_name_survives_a_drain_and_the_loss_of_the_primary_site(shell, tmp_path):
    ca = Ca(tmp_path)
    shell.environment["SSL_CERT_FILE"] = str(shell.write("ca.pem", ca.pem))
    tls = server_context(ca.issue("www.shop.example.com"))
    shell.write("/etc/gtm/gtm.yaml", GUIDE.block("kind: DnsZone") + SHORT_TTL)
    await shell.output(GUIDE.block("openssl rand"))
    resolve = GUIDE.block("dig +short")
    async with (
        Site().running(STANDBY, 443, tls),
        name_server(shell, "us", US),
        internet(shell, GUIDE.block("IN  NS")),
    ):
        async with Site().running(PRIMARY, 443, tls), name_server(shell, "eu", EU):
            await shell.until_output(GUIDE.block("gtm dns check"), directory="eu")
            await shell.until_output(resolve, f"^{PRIMARY}$")

            await shell.output(GUIDE.block("gtm drain"), "eu")
            for server in (EU, US):
                await shell.until_output(resolve.replace("dig", f"dig @{server}"), f"^{STANDBY}$")
            await shell.output(GUIDE.block("gtm undrain"), "eu")
            await shell.until_output(resolve.replace("dig", f"dig @{US}"), f"^{PRIMARY}$")
        await shell.until_output(resolve, f"^{STANDBY}$")
