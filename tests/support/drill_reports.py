# SPDX-License-Identifier: Apache-2.0
"""Drill reports that are built from given samples, and the reports that earlier releases stored."""

import json

import msgspec

from gtm.drill.records import Event, State
from gtm.drill.report.build import DrillRunObservations, build_drill_report
from gtm.drill.report.measurements import SampledRequest
from gtm.drill.report.result import Outcome, Report, Times
from gtm.drill.scenarios.parser import read_drill_scenario
from tests.architecture.tree import ROOT

START, FIRST_PHASE, LAST_PHASE, FAULT_END, END = 1000.0, 1005.0, 1010.0, 1050.0, 1060.0
URL = "https://www.shop.test/cart"
_SCENARIO = """\
title: Drill without us
method: [{name: drain us, provider: {type: gtm, fault: drain, cluster: us}}]
phases: [{share: 50%, hold: 5s}, {hold: 40s}]
"""


def visits(locality, sites_since, *, service="shop/web", per_second=4, end=END):
    """One client's requests. `sites_since` maps a time to a site, or to a site and its error."""
    samples = []
    for index in range(int((end - START) * per_second)):
        at = START + index / per_second
        result = sites_since[max(since for since in sites_since if since <= at)]
        site, error = result if isinstance(result, tuple) else (result, "")
        label = f"{service} from clients:{locality}"
        clusters = (site,) if site else ()
        samples.append(
            SampledRequest(at=at, kind="visit", label=label, ok=not error, error=error, clusters=clusters)
        )
    return samples


def drain_report(samples, outcome=Outcome.PASSED, why="", *, expect="{}", url="", **changes) -> Report:
    """The report of a drain of us in two phases. `changes` replace the runner's observations."""
    probes = json.dumps(
        {"probes": [{"name": "cart", "provider": {"type": "http", "url": url}}] if url else []}
    )
    spec = read_drill_scenario(f"{_SCENARIO}expect: {expect}\nsteady-state-hypothesis: {probes}").spec
    moved = {sample.label for sample in samples if sample.at == START and sample.clusters == ("us",)}
    state = State(
        id="drill-1",
        title=spec.title,
        owner="ann",
        reason="quarterly test",
        began_at=1.0,
        wall_time_s=1.8e9,
        scenario=spec.model_dump(mode="json", by_alias=True),
        forecast={"shares": {label: {"eu": 100} for label in moved}},
    )
    marks = {FIRST_PHASE: "phase 1 of 2: 50% of drain us", LAST_PHASE: "phase 2 of 2: drain us"}
    observations = DrillRunObservations(
        state=state,
        spec=spec,
        started_at=START,
        fault_at=LAST_PHASE,
        fault_ended_at=FAULT_END,
        ended_at=END,
        shares_before={label: {"us": 100} for label in moved},
        observed_times=Times(decided=0.2, restored=7.0 if outcome is Outcome.PASSED else None),
        restore_error="not restored",
        samples=samples,
        events=[Event(at - START, what) for at, what in (marks | {FAULT_END: "restoring"}).items()],
        counts_by_gateway={},
    )
    return build_drill_report(msgspec.structs.replace(observations, **changes), outcome, why)


def two_name_servers_report(*, is_second_stale) -> Report:
    """A drain of us. A stale second server keeps 39 % of the clients there, but the last few miss it."""
    samples = []
    for index, visit in enumerate(visits("us", {START: "us", LAST_PHASE: "eu", FAULT_END + 2: "us"})):
        is_stale = is_second_stale and index % 2 == 0
        stays = is_stale and index % 18 < 14 and not FAULT_END - 1.5 < visit.at < FAULT_END
        samples.append(msgspec.structs.replace(visit, clusters=("us",) if stays else visit.clusters))
        server, sites = "198.51.100.53" if index % 2 else "192.0.2.7", ("us",) if is_stale else visit.clusters
        samples.append(msgspec.structs.replace(visit, kind="dns", name_server=server, clusters=sites))
    return drain_report(samples, expect="{moved: 1m}", url=URL)


def released_reports() -> list[Report]:
    """The drill reports in the stored data of each earlier release."""
    return [
        msgspec.json.decode(value, type=Report)
        for path in sorted((ROOT / "tests/upgrade/fixtures").glob("*/etcd.json"))
        for key, value in json.loads(path.read_text()).items()
        if key.startswith("drills/") and key.endswith("/report")
    ]
