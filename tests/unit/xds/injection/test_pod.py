# SPDX-License-Identifier: Apache-2.0
"""The change to a pod, and the pods that stay unchanged."""

import json

import pytest

from gtm.model.errors import ConfigError
from gtm.model.interception import CaptureRules
from gtm.xds.injection.config import AppProbeTarget
from gtm.xds.injection.pod import inject_sidecar
from gtm.xds.injection.selection import skip_reason
from gtm_agent.injection.init_container import capture_rules, write_bootstrap
from tests.support.injection import TEMPLATE, init_container_names, make_pod, pod_config


def test_the_sidecar_starts_first_and_only_the_init_container_has_a_capability():
    pod = inject_sidecar(make_pod(spec={"initContainers": [{"name": "migrate"}]}), TEMPLATE)
    assert init_container_names(pod) == ["gtm-init", "gtm-sidecar", "migrate"]
    init, sidecar, _ = pod["spec"]["initContainers"]
    assert init["securityContext"]["capabilities"] == {"drop": ["ALL"], "add": ["NET_ADMIN"]}
    assert sidecar["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    assert sidecar["restartPolicy"] == "Always"
    assert pod["spec"]["containers"] == make_pod()["spec"]["containers"]


@pytest.mark.parametrize(
    ("pod", "namespace", "reason"),
    [
        (make_pod(), "kube-system", "namespace"),
        (make_pod(), "gtm", "namespace"),
        (make_pod({"labels": {"gtm.internal/inject": "disabled"}}), "shop", "label"),
        (make_pod({"labels": {"app.kubernetes.io/part-of": "gtm"}}), "shop", "part of gtm"),
        (make_pod(spec={"hostNetwork": True}), "shop", "host's network"),
        (make_pod(spec={"os": {"name": "windows"}}), "shop", "Windows"),
        (make_pod(name="linkerd-proxy"), "shop", "another mesh"),
        (make_pod(spec={"initContainers": [{"name": "istio-proxy"}]}), "shop", "another mesh"),
        (inject_sidecar(make_pod(), TEMPLATE), "shop", "already"),
    ],
)
def test_some_pods_never_get_a_sidecar(pod, namespace, reason):
    assert reason in skip_reason(pod, namespace, "gtm")


def test_annotations_and_probe_listeners_are_excluded_from_capture():
    annotations = {
        "gtm.internal/exclude-inbound-ports": " 9000, 9001,\n",
        "gtm.internal/exclude-outbound-ports": "5432",
        "gtm.internal/exclude-outbound-networks": "10.1.2.3/16,fd00::1",
    }
    shared = {"httpGet": {"port": "http", "path": "ready now?$$"}}
    original = make_pod(
        {"annotations": annotations},
        ports=[{"name": "http", "containerPort": 8080}],
        startupProbe={"tcpSocket": {"port": 9000}},
        readinessProbe=shared,
        livenessProbe=shared,
    )
    config = pod_config(inject_sidecar(original, TEMPLATE))
    assert config.probes_by_listener_port == {15020: AppProbeTarget("http", 8080, "/ready%20now?$$")}
    assert capture_rules(config, {"KUBERNETES_SERVICE_HOST": "10.96.0.1"}) == CaptureRules(
        excluded_inbound_ports=(9000, 9001, 15020),
        excluded_outbound_ports=(5432,),
        excluded_outbound_networks=("10.1.0.0/16", "fd00::1/128", "10.96.0.1/32"),
    )


@pytest.mark.parametrize(
    ("pod", "message"),
    [
        (make_pod({"annotations": {"gtm.internal/exclude-inbound-ports": "65536"}}), "not a port"),
        (make_pod({"annotations": {"gtm.internal/exclude-outbound-networks": "db"}}), "list networks"),
        (make_pod(spec={"securityContext": {"runAsUser": 1337}}), "user ID 1337"),
        (make_pod(ports=[{"containerPort": 15006}]), "port 15006"),
    ],
)
def test_a_pod_that_cannot_work_is_rejected(pod, message):
    with pytest.raises(ConfigError, match=message):
        inject_sidecar(pod, TEMPLATE)


@pytest.mark.parametrize(
    ("app_limit", "annotations", "expected"),
    [
        (None, {}, None),
        ("100m", {}, {"cpu": "500m"}),
        (1.5, {}, {"cpu": "1.5"}),
        ("16", {}, {"cpu": "2"}),
        ("1", {"gtm.internal/sidecar-cpu": "3"}, {"cpu": "3"}),
        ("1", {"gtm.internal/sidecar-cpu-limit": "200m"}, {"cpu": "200m"}),
        (None, {"gtm.internal/sidecar-memory-limit": "1Gi"}, {"memory": "1Gi"}),
    ],
)
def test_the_limits_of_injected_containers_follow_the_pod(app_limit, annotations, expected):
    pod = make_pod({"annotations": annotations}, resources={"limits": {"cpu": app_limit}})
    added = inject_sidecar(pod, TEMPLATE)["spec"]["initContainers"]
    assert [container["resources"].get("limits") for container in added] == [expected] * 2


@pytest.mark.parametrize(
    ("annotations", "message"),
    [
        ({"gtm.internal/sidecar-cpu": "-1"}, "not a quantity"),
        ({"gtm.internal/sidecar-memory": "1Gi", "gtm.internal/sidecar-memory-limit": "1G"}, "exceeds"),
        ({"gtm.internal/keep-readiness-probe": "yes"}, "neither"),
    ],
)
def test_invalid_overrides_are_rejected(annotations, message):
    with pytest.raises(ConfigError, match=message):
        inject_sidecar(make_pod({"annotations": annotations}), TEMPLATE)


def test_the_sidecar_learns_the_port_of_a_probe_that_is_not_rewritten(tmp_path):
    fields = {
        "ports": [{"name": "health", "containerPort": 8086}],
        "readinessProbe": {"httpGet": {"port": "health"}},
    }
    keeping = make_pod({"annotations": {"gtm.internal/keep-readiness-probe": "true"}}, **fields)
    (tmp_path / "labels").touch()
    environment = {"POD_NAME": "web", "POD_NAMESPACE": "shop", "SIDECAR_MEMORY_LIMIT": "0"}
    write_bootstrap(pod_config(inject_sidecar(keeping, TEMPLATE)), environment, tmp_path, tmp_path)
    metadata = json.loads((tmp_path / "bootstrap.json").read_text())["node"]["metadata"]
    assert (metadata["can_close_ports"], metadata["probe_ports"]) == ("true", "8086")
    assert pod_config(inject_sidecar(make_pod(**fields), TEMPLATE)).kept_probe_ports == ()
