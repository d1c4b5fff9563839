# SPDX-License-Identifier: Apache-2.0
"""The system's resolver, against a name server that fails for one address family."""

import json
import subprocess
import sys

import pytest

from tests.integration.monitor import partial_lookups
from tests.integration.monitor.partial_lookups import CURRENT, KNOWN
from tests.support.skips import not_applicable

pytestmark = pytest.mark.integration

UNSHARE = ["unshare", "--map-root-user", "--mount", "--net"]
EXPECTED = {
    "ok.ok.test": [[*CURRENT], ""],
    "ok.empty.test": [[CURRENT[0]], ""],
    "empty.empty.test": [[], ""],
    "nxdomain.nxdomain.test": [[], ""],
    "servfail.empty.test": [[*KNOWN], "name resolution failed"],
    "empty.servfail.test": [[*KNOWN], "name resolution failed"],
    "refused.nxdomain.test": [[*KNOWN], "name resolution failed"],
    "servfail.ok.test": [[KNOWN[0], CURRENT[1]], "name resolution failed for IPv4"],
    "ok.servfail.test": [[CURRENT[0], KNOWN[1]], "name resolution failed for IPv6"],
}


def test_a_family_whose_lookup_fails_keeps_its_addresses(tmp_path):
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        pytest.skip(not_applicable("this host allows no user namespaces"))
    config = tmp_path / "resolv.conf"
    config.write_text("nameserver 127.0.0.1\nsearch .\noptions timeout:30\n")
    with_config = ["sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', config]
    command = [*UNSHARE, *with_config, sys.executable, partial_lookups.__file__, *EXPECTED]
    output = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=120).stdout
    assert dict(zip(EXPECTED, json.loads(output), strict=True)) == EXPECTED
