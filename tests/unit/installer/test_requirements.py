# SPDX-License-Identifier: Apache-2.0
import pytest

from gtm.installer.requirements import (
    image_errors,
    load_balancer_warnings,
    sidecar_ca_errors,
    storage_errors,
    version_errors,
)


def stateful_set(image="etcd"):
    spec = {
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}],
        "template": {"spec": {"containers": [{"image": image}]}},
    }
    return {"kind": "StatefulSet", "metadata": {"name": "etcd"}, "spec": spec}


@pytest.mark.parametrize(
    ("version", "is_old"), [("v1.9.0", True), ("v1.23.17-eks-1", True), ("v1.24.0+k3s1", False)]
)
def test_versions_compare_as_numbers(version, is_old):
    assert bool(version_errors("Kubernetes", version, "1.24")) == is_old


@pytest.mark.parametrize(
    ("storage", "is_usable"),
    [
        ({"kind": "StorageClass", "metadata": {"name": "gp2"}}, False),
        ({"kind": "PersistentVolumeClaim", "metadata": {"name": "data-etcd-0"}}, True),
        ({"kind": "PersistentVolume", "spec": {}, "status": {"phase": "Available"}}, True),
        ({"kind": "PersistentVolume", "spec": {}, "status": {"phase": "Bound"}}, False),
    ],
)
def test_storage_without_a_default_class(storage, is_usable):
    assert any(storage_errors([stateful_set()], [storage])) != is_usable


@pytest.mark.parametrize("image", ["localhost:5000/a/b:1.0-RC", "[::1]:5000/a:1", f"gtm@sha256:{'0' * 64}"])
def test_valid_image_names(image):
    assert list(image_errors([stateful_set(image)], [])) == []


def test_load_balancers_cause_a_warning_only_if_all_are_pending():
    pending = {"kind": "Service", "spec": {"type": "LoadBalancer"}, "status": {}}
    ready = {**pending, "status": {"loadBalancer": {"ingress": [{"hostname": "lb.test"}]}}}
    assert any(load_balancer_warnings([pending], [pending]))
    assert not any(load_balancer_warnings([pending], [pending, ready]))
    assert not any(load_balancer_warnings([pending], []))


def test_the_sidecars_ca_must_exist_unlike_the_secrets_that_the_installer_creates():
    agent = stateful_set()
    agent["spec"]["template"]["spec"]["volumes"] = [
        {"name": "state", "emptyDir": {}},
        {"name": "control", "secret": {"secretName": "edge-control"}},
        {"name": "sidecars-ca", "secret": {"secretName": "workloads"}},
    ]
    (error,) = sidecar_ca_errors([agent], [])
    assert "Secret workloads (agent.sidecarsCaSecret) is missing" in error
    assert not any(sidecar_ca_errors([agent], ["workloads"]))
