# SPDX-License-Identifier: Apache-2.0
"""The labels and annotations that Flux and Argo CD need."""

import re

import pytest

from tests.integration.deploy.test_charts import AGENT, SPREAD
from tests.support.helm import CHARTS, find, helm, parse, render
from tests.support.kubernetes import needs

pytestmark = [pytest.mark.integration, pytest.mark.kubernetes, needs("helm")]

both_charts = pytest.mark.parametrize(
    ("chart", "values"), [("gtm-manager", SPREAD), ("gtm-cluster-agent", AGENT)]
)


@both_charts
@pytest.mark.parametrize("suffix", ["+0123456789ab", "+" + "a." * 40 + "b", "+b" + "a-" * 40 + "b"])
async def test_labels_are_valid_when_flux_extends_the_version(chart, values, suffix, tmp_path):
    await helm("package", str(CHARTS / chart), f"--version=1.2.3{suffix}", f"--destination={tmp_path}")
    (archive,) = tmp_path.glob("*.tgz")
    objects = parse(await helm("template", "gtm", str(archive), values=values))
    labels = {value for item in objects for value in item["metadata"].get("labels", {}).values()}
    assert any(label.startswith(f"{chart}-1.2.3") for label in labels)
    assert [
        label for label in labels if not re.fullmatch(r"[a-z\d]([\w.-]{0,61}[a-z\d])?", label, re.I)
    ] == []


@both_charts
async def test_load_balancers_are_never_pruned(chart, values):
    objects = await render(chart, values)
    balancers = [item for item in objects if item.get("spec", {}).get("type") == "LoadBalancer"]
    assert balancers
    for service in balancers:
        annotations = service["metadata"]["annotations"]
        assert annotations["argocd.argoproj.io/sync-options"] == "Prune=false,Delete=false"
        assert annotations["kustomize.toolkit.fluxcd.io/prune"] == "disabled"


async def test_argo_cd_enables_etcd_authentication_without_waiting_for_other_pods():
    objects = await render("gtm-manager", SPREAD, "gtm", "--set=etcd.bootstrap.enabled=true")
    assert (
        find(objects, "Job", "gtm-bootstrap")["metadata"]["annotations"]["argocd.argoproj.io/hook"] == "Sync"
    )
