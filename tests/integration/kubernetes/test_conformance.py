# SPDX-License-Identifier: Apache-2.0
"""The conformance suite of the Multicluster Services API: two clusters with agents, gateways, a manager."""

import asyncio
import shutil
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.integration.kubernetes.fleet import Site, running_fleet
from tests.integration.kubernetes.node import PROGRAM, Node
from tests.integration.kubernetes.world import NEEDS_PLANE
from tests.support.envoy import write_file
from tests.support.kubernetes import tool
from tests.support.network import SKIP_REASON, own_network

SUITE = "mcs-conformance"
LACKING = [name for name in (SUITE, PROGRAM) if not tool(name)] + [
    name for name in ("nc", "nslookup") if not shutil.which(name)
]
"""What runs in pods runs here."""
Tree = dict[str, Any]
pytestmark = [
    pytest.mark.integration,
    pytest.mark.kubernetes,
    pytest.mark.asyncio(loop_scope="session"),
    NEEDS_PLANE,
    pytest.mark.skipif(
        bool(LACKING), reason=f"no {', '.join(LACKING)}: make kubernetes-tools; .ci/setup servers"
    ),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
    pytest.mark.timeout(900),
]


SITES = ("eu", "us")
# At once: they mostly wait.
PARTS = ("DNS", "Connectivity", "!DNS && !Connectivity")
LEFT_OUT = "StrictPortConflict"
"""Optional, for those who tell ports by their numbers. Here those of one name are one port, and callers go to
the nearest cluster that has it."""


async def test_the_published_suite_finds_nothing(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    with own_network():
        async with running_fleet(tmp_path, SITES) as fleet, AsyncExitStack() as stack:
            for number, site in enumerate(fleet.sites.values(), 1):
                await Node(number, site.cluster, tmp_path / site.name).start(stack)
            kubeconfig = write_kubeconfig(tmp_path, list(fleet.sites.values()))
            parts = [run_suite(tmp_path / str(place), kubeconfig, part) for place, part in enumerate(PARTS)]
            reports = await asyncio.gather(*parts)
    tests = [test for report in reports for group in report["groups"] for test in group["tests"]]
    run = [test for test in tests if not test["skipped"]]
    record_property("conformance", f"{sum(test['passed'] for test in run)} of {len(run)}")
    assert not [f"{test['desc']}: {test['message']}" for test in run if not test["passed"]]
    assert len(run) > 20


def write_kubeconfig(folder: Path, sites: Sequence[Site]) -> Path:
    """With a context for each site. The first is where services are exported from."""
    whole: Tree = {"apiVersion": "v1", "kind": "Config"}
    for site in sites:
        own = yaml.safe_load(site.cluster.plane.kubeconfig().read_text())
        user = f"{site.name}-admin"
        own["users"][0]["name"] = own["contexts"][0]["context"]["user"] = user
        for part in ("clusters", "users", "contexts"):
            whole.setdefault(part, []).extend(own[part])
    return write_file(folder / "kubeconfig", yaml.safe_dump(whole | {"current-context": sites[0].name}))


async def run_suite(folder: Path, kubeconfig: Path, part: str) -> Tree:
    """Its report."""
    with write_file(folder / "suite.log", "").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            tool(SUITE) or SUITE,
            f"-kubeconfig={kubeconfig}",
            f"-contexts={','.join(SITES)}",
            f"-ginkgo.label-filter={part} && !{LEFT_OUT}",
            "-ginkgo.no-color",
            cwd=folder,
            stdout=log,
            stderr=log,
        )
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
    report: Tree = yaml.safe_load((folder / "report.yaml").read_text())
    return report
