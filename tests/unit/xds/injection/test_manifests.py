# SPDX-License-Identifier: Apache-2.0
"""The YAML that `gtm inject` reads and prints."""

import json

import pytest
import yaml

from gtm.model.errors import ConfigError
from gtm.xds.injection.manifests import inject_manifests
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
    ("written", "value"),
    [
        ("0o644", 420),
        ("1e3", 1000),
        ("1.5e-3", 0.0015),
        ("y", True),
        ("N", False),
        ("<<", "<<"),
        ("\t1\t# a comment after a tab", 1),
        ("[&x 1, &x 2, *x]", [1, 2, 2]),
        ("[&x {a: 1}, {<<: *x, b: 2}]", [{"a": 1}, {"a": 1, "b": 2}]),
    ],
)
def test_yaml_is_read_as_kubectl_reads_it(written, value):
    output, _ = inject_manifests(f"kind: Other\nvalue: {written}\n", TEMPLATE)
    assert yaml.safe_load(output)["value"] == value


def test_json_is_read_as_tools_write_it():
    resource = {"kind": "Other", "values": ["\N{GRINNING FACE}", 1e-7, "a\x85b"]}
    output, _ = inject_manifests(json.dumps(resource, indent="\t") * 2, TEMPLATE)
    assert list(yaml.safe_load_all(output)) == [resource, resource]
    assert "\x85" not in output  # The command would print it as an escape sequence.


def test_the_items_of_a_typed_list_are_injected():
    item = {key: value for key, value in yaml.safe_load(CRON_JOB).items() if key in ("metadata", "spec")}
    lists = [{"apiVersion": "batch/v1", "kind": "CronJobList", "items": items} for items in ([item], None)]
    output, _ = inject_manifests(yaml.safe_dump_all([{}, *lists]), TEMPLATE)
    (job,) = next(yaml.safe_load_all(output))["items"]
    assert init_container_names(job["spec"]["jobTemplate"]["spec"]["template"]) == ["gtm-init", "gtm-sidecar"]


@pytest.mark.parametrize(
    "text",
    [
        CRON_JOB.replace("batch/v1", "batch/v1beta1"),
        "{kind: Rollout, metadata: {name: report}, spec: {template: {spec: {containers: [{name: report}]}}}}",
    ],
)
def test_an_unsupported_workload_is_reported(text):
    output, (note,) = inject_manifests(text, TEMPLATE)
    assert yaml.safe_load(output) == yaml.safe_load(text)
    assert "report is unchanged: its kind or API version is not supported" in note


def test_a_syntax_error_names_the_line_but_does_not_quote_a_secret():
    with pytest.raises(ConfigError, match="line 3") as error:
        inject_manifests("kind: Secret\nstringData:\n  password: hunter2: x\n", TEMPLATE)
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no resources"),
        ("a: [", "invalid YAML"),
        pytest.param("[" * 5000, "invalid YAML", id="deep"),
        ("text", "not a valid"),
        ("a: b", "lacks the field 'kind'"),
    ],
)
def test_invalid_input_names_the_cause(text, message):
    with pytest.raises(ConfigError, match=message):
        inject_manifests(text, TEMPLATE)
