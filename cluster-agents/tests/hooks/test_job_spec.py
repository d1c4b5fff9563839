# SPDX-License-Identifier: Apache-2.0
"""The Job that a CronJob becomes, and the meaning of its pod's status."""

import msgspec
import pytest

from gtm_agent.hooks.jobs import CronJob, Job, Pod, suspended_job
from tests.integration.agent.hooks.site import order


@pytest.fixture
def manifest():
    pod = {
        "restartPolicy": "OnFailure",
        "initContainers": [{"name": "proxy", "restartPolicy": "Always"}, {"name": "setup"}],
        "containers": [{"name": "hook", "restartPolicy": "OnFailure"}],
    }
    job = {"activeDeadlineSeconds": 20, "completions": 3, "template": {"spec": pod}}
    cron_job = msgspec.convert({"spec": {"jobTemplate": {"spec": job}}}, CronJob)
    return suspended_job(cron_job, order("promote", "promote", demote_output="$(A)\n%i"))


def test_only_sidecars_may_restart(manifest):
    pod = manifest["spec"]["template"]["spec"]
    policies = [each.get("restartPolicy") for each in (pod, *pod["initContainers"], *pod["containers"])]
    assert policies == ["Never", "Always", None, None]
    assert "completions" not in manifest["spec"]
    assert {"name": "GTM_DEMOTE_OUTPUT", "value": "$$(A)\n%i"} in pod["containers"][0]["env"]


@pytest.mark.parametrize(
    ("status", "exit_codes", "expected"),
    [
        ({"phase": "Running"}, {"proxy": 143, "hook": 0}, ("", "hook")),
        (
            {"phase": "Failed"},
            {"proxy": 143, "setup": 2},
            ("container setup exited with code 2 (Error)", "setup"),
        ),
        ({"reason": "Evicted"}, {"hook": 0}, ("the hook's pod was stopped (Evicted)", "hook")),
        ({"reason": "DeadlineExceeded"}, {"hook": 0}, ("the hook exceeded its deadline of 20 s", "hook")),
    ],
)
def test_the_failure_names_its_cause(manifest, status, exit_codes, expected):
    states = [
        {"name": name, "state": {"terminated": {"exitCode": code, "reason": "Error"}}}
        for name, code in exit_codes.items()
    ]
    job, pod = (
        msgspec.convert(manifest, Job),
        msgspec.convert({"status": status | {"containerStatuses": states}}, Pod),
    )
    assert pod.has_ended(job)
    assert pod.failure(job) == expected
