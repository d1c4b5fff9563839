# SPDX-License-Identifier: Apache-2.0
"""A broken and a healthy row of the drills' verdict table, on a fleet with gateways."""

import json
from pathlib import Path

import pytest

from gtm.lab.faults.overload import BackendControl
from gtm.lab.setup.manifests import WEB_HOST
from gtm.model.document.drill_plan import BackendFault
from tests.e2e.world import MARKS, World, eventually

pytestmark = [*MARKS, pytest.mark.faults]
SCENARIO = f"""\
title: Drain eu
steady-state-hypothesis:
  probes: [{{name: the cart opens, provider: {{type: http, url: "https://{WEB_HOST}/cart"}}}}]
method: [{{name: drain eu, provider: {{type: gtm, fault: drain, cluster: eu, service: shop/web}}}}]
phases: [{{hold: 15s}}]
expect: {{moved: 12s, failedShare: 1%}}
requestsPerSecond: 50
"""


async def test_a_drill_passes_only_if_the_survivors_backends_serve_the_page(lab: World, tmp_path: Path):
    path, report = tmp_path / "scenario.yaml", tmp_path / "report.json"
    path.write_text(SCENARIO)
    command = ("drill", "run", str(path), "--reason", "test", "--yes", "--report", str(report))
    trust = {"SSL_CERT_FILE": str(lab.lab.paths.root / "identities" / "public-anchors.pem")}

    async def may_start():
        return (await lab.gtm("drill", "plan", str(path))).code == 0

    await lab.steady()
    await eventually(may_start, "the safety checks pass")
    backends = BackendControl(lab.lab.paths, lab.lab.processes, lab.topology)
    fault = BackendFault.model_validate({"fault": "backend", "path": "/cart", "errorRate": 1, "status": 500})
    names = lab.lab.names(site="us", role="backend")
    try:
        for name in names:
            await backends.add(name, fault)
        ran = await lab.gtm(*command, environment=trust)
    finally:
        for name in names:
            await backends.remove(name, fault)
    why = json.loads(report.read_text())["why"]
    assert (ran.code, why.startswith("us ("), "HTTP 500" in why) == (3, True, True), ran.out + ran.err

    await eventually(may_start, "the safety checks pass")
    ran = await lab.gtm(*command, environment=trust, timeout_s=300)
    assert ran.code == 0, ran.out + ran.err
    counters = [await backends.counters(name) for name in names]
    assert sum(counter.by_path.get("/cart", 0) for counter in counters) > 50
