# SPDX-License-Identifier: Apache-2.0
"""The options of `gtm xds bootstrap --sidecar`."""

import json
import re

import pytest
from typer.testing import CliRunner

from gtm.cli.app import app
from gtm.xds.gateway.overload_manager import reported_memory_limit_mib

VALID = "--sidecar --agent agent:18003 --trust-domain eu.test --bundle /b.pem --workload-token /token"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--sidecar", "--workload-token: is required with --sidecar"),
        ("--service web", "--service: requires --sidecar"),
        (f"{VALID} --spire /socket", "--spire: cannot be combined with --sidecar"),
        (f"{VALID} --service shop/web", "omit the namespace"),
        (f"{VALID} --outbound 0.0.0.0:15001", "must be a loopback address"),
        (f"{VALID} --outbound 127.0.0.1:70000", "must be a loopback address with a port"),
        (f"{VALID} --inbound localhost", "invalid inbound or outbound address"),
        (f"{VALID} --memory-limit lots", "--memory-limit: 'lots' is not a size such as 512Mi"),
        (f"{VALID} --memory-limit 512", "--memory-limit: 512 is too small"),
    ],
)
def test_invalid_options_write_nothing(tmp_path, options, message):
    arguments = ["xds", "bootstrap", "--cluster", "eu", "--secrets", str(tmp_path), *options.split()]
    result = CliRunner().invoke(app, arguments)
    assert (result.exit_code, result.stdout, list(tmp_path.iterdir())) == (2, "", [])
    assert message in " ".join(result.stderr.split())


@pytest.mark.parametrize("options", ["", VALID], ids=["gateway", "sidecar"])
@pytest.mark.parametrize(
    ("size", "limit_bytes"), [("256Mi", 1 << 28), ("1.5GiB", 3 << 29), ("2G", 2 * 10**9)]
)
def test_the_memory_limit_sizes_the_overload_manager(tmp_path, options, size, limit_bytes):
    arguments = ["xds", "bootstrap", "--cluster", "eu", "--secrets", str(tmp_path), *options.split()]
    result = CliRunner().invoke(app, [*arguments, "--memory-limit", size])
    heap, connections = json.loads(result.stdout)["overload_manager"]["resource_monitors"]
    assert heap["typed_config"]["max_heap_size_bytes"] == limit_bytes
    assert connections["typed_config"]["max_active_downstream_connections"] == limit_bytes // 32768
    extensions = [each["name"] for each in json.loads(result.stdout)["node"]["extensions"]]
    assert options or reported_memory_limit_mib(extensions) == limit_bytes >> 20


@pytest.mark.parametrize(
    ("options", "missing"),
    [
        ("--identity DIR", {"--secrets", "--memory-limit"}),
        ("--secrets DIR --memory-limit 1Gi", set()),
        ("--spire /socket --memory-limit 1Gi", set()),
        (f"{VALID} --secrets DIR", {"--memory-limit"}),
    ],
)
def test_a_bootstrap_without_renewal_or_a_memory_limit_gets_a_warning(tmp_path, options, missing):
    arguments = [str(tmp_path) if word == "DIR" else word for word in options.split()]
    result = CliRunner().invoke(app, ["xds", "bootstrap", "--cluster", "eu", *arguments])
    assert json.loads(result.stdout)["node"]
    assert set(re.findall(r"warning: without ([a-z-]+)", result.stderr)) == missing
