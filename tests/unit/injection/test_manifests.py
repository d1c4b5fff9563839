# SPDX-License-Identifier: Apache-2.0
"""The YAML that `gtm inject` reads and prints."""

import pytest
import yaml

from gtm.injection.manifests import inject_manifests
from gtm.model.errors import ConfigError
from tests.support.injection import TEMPLATE, init_container_names

CRON_JOB = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec: {jobTemplate: {spec: {template: {spec: {containers: [{name: report}]}}}}}
"""


def test_a_workload_is_injected_once():
    output, _ = inject_manifests(CRON_JOB, TEMPLATE)
    pod = yaml.safe_load(output)["spec"]["jobTemplate"]["spec"]["template"]
    assert init_container_names(pod) == ["gtm-init", "gtm-sidecar"]
    assert inject_manifests(output, TEMPLATE) == (
        output,
        ["CronJob report is unchanged: it already has the sidecar"],
    )


def test_values_keep_the_type_that_kubernetes_gives_them():
    output, _ = inject_manifests(
        '{kind: Other, values: [12:30, 2024-01-01, "1e3", "y", "089", 0440]}', TEMPLATE
    )
    assert output.strip().split("\n- ")[1:] == ["'12:30'", "'2024-01-01'", "'1e3'", "'y'", "'089'", "288"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no resources"),
        ("a: [", "invalid YAML"),
        ("text", "not a valid"),
        ("a: b", "lacks the field 'kind'"),
    ],
)
def test_invalid_input_names_the_cause(text, message):
    with pytest.raises(ConfigError, match=message):
        inject_manifests(text, TEMPLATE)
