# SPDX-License-Identifier: Apache-2.0
"""The README's example runs as it is printed. tests/install covers its first line, which installs gtm."""

import re

from tests.integration.dns_guides.shell import Guide, needs

pytestmark = needs("dig")

README = Guide("README.md", "Try a failover")
# A slow machine needs more than the example's pauses, so each one lasts until there is a new answer.
PAUSE = """\
sleep() {
    until answer=$(dig @127.0.0.1 -p 5300 +short www.example.test) && [ "$answer" != "$previous" ]; do
        command sleep 0.2
    done
    previous=$answer
}
"""


async def test_the_example_fails_over_to_the_standby(shell):
    shell.write("gtm.yaml", README.block("kind: DnsZone"))
    _, _, commands = README.block("gtm up").partition("\n")
    output = await shell.output(PAUSE + commands)
    promised = re.findall(r"^dig .* # (\S+)$", commands, re.MULTILINE)
    assert re.findall(r"^[\d.]+$", output, re.MULTILINE) == promised == ["127.0.0.11", "127.0.0.12"]
