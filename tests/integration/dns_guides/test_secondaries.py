# SPDX-License-Identifier: Apache-2.0
"""The secondaries guide, with each server's configuration."""

import re

import pytest

from gtm.manager.settings import StandaloneSettings
from gtm.settings.load import load_settings
from tests.integration.dns_guides.servers import SECONDARY, SERVICE, bind, knot, nsd
from tests.integration.dns_guides.shell import Guide, needs

pytestmark = needs("dig", "tsig-keygen", "named", "knotd", "nsd")

GUIDE = Guide("docs/dns/name-servers.md", "Set up a secondary")
ZONE = GUIDE.block("origin: example.com")


async def test_each_server_transfers_the_zone_and_follows_a_change(shell):
    await shell.output(GUIDE.block("tsig-keygen"))
    await shell.output("cp /etc/gtm/secondary.key /etc/bind")
    (secret,) = re.findall(r'secret "(.*)"', shell.path("/etc/gtm/secondary.key").read_text())
    shell.write("gtm/settings.yaml", GUIDE.block("tsig_key_files"))
    transfer, query, status = GUIDE.block("AXFR").splitlines()
    servers = [(bind, "type secondary"), (knot, "action: notify"), (nsd, "request-xfr")]

    async with shell.gtm_up(GUIDE.block("gtm up"), "gtm", ZONE):
        await shell.until_output(transfer, "XFR size")
        await shell.until_output(transfer.partition(" -k")[0], "Transfer failed")
        for number, (server, text) in enumerate(servers, 1):
            async with server(shell, SECONDARY, GUIDE.block(text).replace("SECRET", secret)):
                await shell.until_output(query, "flags: qr aa")
                # The refresh timer is an hour, so only a NOTIFY brings the change.
                shell.write("gtm/gtm.yaml", ZONE + SERVICE % ("example.com", f"203.0.113.{number}"))
                await shell.until_output(f"dig +short @{SECONDARY} www.example.com", rf"^203.0.113.{number}$")
                await shell.until_output(status)

        served = shell.path("gtm/gtm.yaml").read_text()
        shell.write("gtm/gtm.yaml", f"{served}---\n{GUIDE.block('catalog: true')}")
        await shell.until_output(transfer.replace("example.com", "catalog.example"), r"PTR\s+example\.com\.$")


@pytest.mark.parametrize(
    ("page", "setting"),
    [("docs/dns/name-servers.md", "tsig_key_files:"), ("docs/dns/dnssec.md", "{keys:")],
)
def test_the_variable_for_systemd_equals_the_setting(tmp_path, page, setting):
    guide, file = Guide(page), tmp_path / "settings.yaml"
    file.write_text(guide.block(setting))
    name, value = guide.inline("GTM_DNS__").split("=")
    from_variable = load_settings(StandaloneSettings, None, {name: value})
    assert from_variable.dns == load_settings(StandaloneSettings, file, {}).dns
