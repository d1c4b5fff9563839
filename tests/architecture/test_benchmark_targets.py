# SPDX-License-Identifier: Apache-2.0
"""`make bench` reports each row as met, missed or not measured."""

import json
import subprocess
import sys

import pytest

from tests.architecture.tree import ROOT
from tests.benchmarks import targets


@pytest.mark.parametrize(
    ("row", "result", "verdict", "code"),
    [
        ("dns_tcp", {"dns_tcp": 1.5, "dns_tcp_cpu": 1.5}, "met (CPU per query: 1.50)", 0),
        ("dns_tcp", {"dns_tcp": 1.49}, "missed", 0),
        ("fanout_p99", {"fanout_p99": 1.9}, "met", 0),
        ("xds_fanout", {"fanout_p99": 2.1}, "missed", 0),
        ("dns_tcp", {"dns_udp": 1.0}, "not measured: dns_peers did not return this ratio", 1),
        ("dns_tcp", "no gdnsd", "not measured: no gdnsd", 1),
    ],
)
def test_a_selected_row_gets_its_verdict(capsys, row, result, verdict, code):
    assert targets.main([row], lambda _module: result) == code
    *_, header, line = capsys.readouterr().out.splitlines()
    assert line[header.index("Result") :] == verdict


@pytest.mark.parametrize(
    ("body", "result"),
    [
        ("return {'row': 1.5}", {"row": 1.5}),
        ("raise RuntimeError('no peer')", "RuntimeError: no peer"),
        ("raise SystemExit(3)", "exited with 3"),
    ],
)
def test_a_module_returns_its_ratios_or_the_reason_for_its_failure(tmp_path, body, result):
    (tmp_path / "example.py").write_text(f"def ratios():\n    {body}\n")
    code = "import json, tests.benchmarks.targets as t; print(json.dumps(t.measure('example')))"
    output = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, env={"PYTHONPATH": tmp_path})
    assert json.loads(output) == result
