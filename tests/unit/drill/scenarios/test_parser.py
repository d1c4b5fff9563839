# SPDX-License-Identifier: Apache-2.0
"""Scenarios: the shipped ones, faults that are told at once, and Chaos Toolkit's form."""

import datetime as dt
import json
import os
import subprocess
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from gtm.drill.scenarios.chaos_toolkit import write_experiment
from gtm.drill.scenarios.parser import check_schedule_dates, read_drill_scenario
from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import DrainFault
from gtm.model.errors import ConfigError

SHIPPED = sorted((Path(__file__).parents[4] / "multicluster-kind" / "scenarios").glob("*.yaml"))
DRAIN = """
title: t
method: [{name: d, provider: {type: gtm, fault: drain, cluster: eu}}]
"""
SCHEDULED = (
    DRAIN
    + """
steady-state-hypothesis: {probes: [{name: p, tolerance: true, provider: {type: gtm, service: shop/web}}]}
schedule: {dates: ['2026-01-05'], earliest: '10:00', latest: '12:00'}
"""
)


@pytest.mark.parametrize("path", SHIPPED, ids=lambda path: path.stem)
def test_every_shipped_scenario_is_whole(path: Path) -> None:
    read = read_drill_scenario(path.read_text(), path.name)
    assert read.spec.title
    assert read.ignored_parts == ()


def test_a_document_and_its_spec_alone_say_the_same() -> None:
    spec = yaml.safe_load(DRAIN)
    document = {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "DrillPlan",
        "metadata": {"name": "d"},
        "spec": spec,
    }
    assert read_drill_scenario(yaml.safe_dump(document)) == read_drill_scenario(DRAIN)


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (DRAIN.replace("fault: drain", "fault: drian"), "'drian' is unknown (did you mean drain?)"),
        (DRAIN.replace("fault: drain, ", ""), "provider.fault: is missing"),
        (DRAIN.replace("cluster: eu", "clutser: eu"), "did you mean cluster"),
        (DRAIN + "phases: [{share: 50%}, {share: 10%}]", "share must not decrease"),
        (DRAIN + "phases: [{hold: 10}]", "is not a duration"),
        (SCHEDULED.replace("'12:00'", "'09:00'"), "isn't after earliest"),
        (SCHEDULED.replace("type: gtm, service: shop/web", "type: http, url: 'http://h'"), "needs a status"),
        (SCHEDULED.replace("dates: ['2026-01-05'], ", ""), "set days or dates"),
        (SCHEDULED.replace("steady-state-hypothesis", "description: x #"), "needs a probe that can stop it"),
        (
            SCHEDULED.replace("fault: drain, cluster: eu", "fault: kill, process: agent"),
            "needs a lab; managers can't run it",
        ),
        (
            SCHEDULED.replace(
                "type: gtm, service: shop/web", r'type: http, url: "http://a", headers: {Host: "b\n"}'
            ),
            "headers: Host: contains a line break",
        ),
        ("title: t\n---\ntitle: u", "contains 2 documents"),
        ("apiVersion: gtm.internal/v1alpha1\nkind: Cluster", "scenario"),
    ],
)
def test_what_is_wrong_is_told(text: str, told: str) -> None:
    with pytest.raises(ConfigError) as caught:
        read_drill_scenario(text)
    assert told in str(caught.value)


def test_faults_name_the_line() -> None:
    with pytest.raises(ConfigError, match=r"drill\.yaml:3: method") as caught:
        read_drill_scenario("title: t\ngaurds: {}\nmethod: [{name: d}]", "drill.yaml")
    assert len(caught.value.faults) == 2


def test_a_schedule_that_is_past_is_no_schedule() -> None:
    spec = read_drill_scenario(SCHEDULED).spec
    assert check_schedule_dates(spec, dt.date(2026, 1, 5)) == []
    assert "all of them are past" in check_schedule_dates(spec, dt.date(2026, 1, 6))[0]


HOLD = st.integers(1, 86_400_000).map(lambda ms: f"{ms}ms")
SCENARIOS = st.fixed_dictionaries(
    {
        "title": st.text("abc äö:'#", min_size=1, max_size=20),
        "tags": st.lists(st.sampled_from(["a", "on", "1"]), max_size=2),
        "method": st.lists(
            st.fixed_dictionaries(
                {
                    "name": st.sampled_from(["a", "b"]),
                    "provider": st.sampled_from(
                        [
                            {"type": "gtm", "fault": "drain", "cluster": "eu"},
                            {"type": "gtm", "fault": "withdraw", "cluster": "us", "side": "public"},
                            {"type": "gtm", "fault": "withdraw", "cluster": "us", "service": "shop/web"},
                        ]
                    ),
                }
            ),
            min_size=1,
            max_size=3,
        ),
        "phases": st.lists(st.fixed_dictionaries({"hold": HOLD}), min_size=1, max_size=3),
    }
)


@given(SCENARIOS)
def test_what_is_exported_comes_back_whole(value: dict[str, object]) -> None:
    spec = DrillPlanSpec.model_validate(value)
    experiment = json.dumps(write_experiment(spec))
    read = read_drill_scenario(experiment)
    assert read.spec == spec
    assert read.ignored_parts == ()


@pytest.mark.parametrize("path", SHIPPED, ids=lambda path: path.stem)
def test_chaos_toolkit_runs_any_drill_through_gtm(path: Path, tmp_path: Path) -> None:
    gtm = tmp_path / "gtm"
    gtm.write_text('#!/bin/sh\ncat > scenario.json\nprintf "%s|" "$@"\nexit 4\n')
    gtm.chmod(0o755)
    spec = read_drill_scenario(path.read_text()).spec
    (action,) = json.loads(json.dumps(write_experiment(spec)))["method"]
    provider = action["provider"]
    ran = subprocess.run(
        [provider["path"], *provider["arguments"]],
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:{os.defpath}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 4
    assert ran.stdout == f"drill|run|-|--reason|Chaos Toolkit: {spec.title}|--yes|"
    assert read_drill_scenario((tmp_path / "scenario.json").read_text()).spec == spec


def test_where_nothing_is_left_of_an_experiment_it_is_told_why() -> None:
    process = {"type": "process", "path": "gtm"}
    method = [
        {"name": "pods", "provider": {"type": "python", "module": "m", "func": "f"}},
        {"name": "named elsewhere", "provider": {**process, "arguments": "drain ${cluster}"}},
        {"name": "look", "provider": {**process, "arguments": ["drain", "eu", "--dry-run"]}},
    ]
    with pytest.raises(ConfigError) as caught:
        read_drill_scenario(json.dumps({"title": "t", "secrets": {}, "method": method}))
    told = str(caught.value)
    assert "method" in caught.value.faults[0]
    assert "pods: only `gtm drain`" in told
    assert "named elsewhere: refers to configuration" in told
    assert "look: a dry run changes nothing" in told


def test_of_others_experiments_what_isnt_taken_over_is_named() -> None:
    experiment = {
        "version": "1.0.0",
        "title": "Does it survive?",
        "configuration": {"x": 1},
        "steady-state-hypothesis": {
            "title": "up",
            "probes": [
                {
                    "type": "probe",
                    "name": "answers",
                    "tolerance": 200,
                    "provider": {"type": "http", "url": "http://127.0.0.1/", "timeout": [2, 1.5]},
                },
                {
                    "type": "probe",
                    "name": "pods",
                    "tolerance": True,
                    "provider": {"type": "python", "module": "m", "func": "f"},
                },
            ],
        },
        "method": [
            {
                "type": "action",
                "name": "drain",
                "provider": {
                    "type": "process",
                    "path": "/usr/bin/gtm",
                    "arguments": "drain --reason 'a test' --wait eu --service=shop/web",
                },
                "pauses": {"after": 5},
            },
            {"ref": "answers"},
            {
                "type": "action",
                "name": "rm",
                "provider": {"type": "process", "path": "rm", "arguments": "-r x"},
            },
        ],
        "rollbacks": [
            {
                "type": "action",
                "name": "back",
                "provider": {"type": "process", "path": "gtm", "arguments": "undrain eu"},
            }
        ],
    }
    read = read_drill_scenario(json.dumps(experiment))
    (drain,) = read.spec.method
    assert drain.provider == DrainFault(fault="drain", cluster="eu", service="shop/web")
    assert drain.pauses.after == 5
    assert read.spec.steady_state_hypothesis.probes[0].provider.timeout == 3.5
    assert [probe.name for probe in read.spec.steady_state_hypothesis.probes] == ["answers"]
    assert [line.partition(":")[0] for line in read.ignored_parts] == [
        "pods",
        "an activity",
        "rm",
        "configuration",
    ]
