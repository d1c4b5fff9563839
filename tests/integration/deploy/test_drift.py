# SPDX-License-Identifier: Apache-2.0
"""The API server stores each field that the charts own exactly as they wrote it.

Server-side apply compares an atomic list or map as a whole, so a default inside one is drift.
"""

import json

import pytest
import yaml

from tests.integration.deploy.test_charts import AGENT, EXTRA_PORTS, SPIRE, SPREAD
from tests.support.helm import render
from tests.support.kubernetes import needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("kube-apiserver", "kubectl", "helm"),
]

RENEWAL = {"renewal": {"enabled": True}}
FULL_AGENT = {
    **AGENT,
    "etcd": {**AGENT["etcd"], "ca": "PEM"},
    "agent": EXTRA_PORTS,
    "identity": RENEWAL,
    "gateway": {
        "publicSecret": "web",
        "http3": True,
        "tcpPorts": [{"port": 5432, "public": True}, {"port": 6379, "from": [{"podSelector": {}}]}],
    },
    "hosts": ["ingress", "gateway"],
    "certificates": {"namespaces": ["default"]},
    "drills": {"allow": ["kill-gateway"]},
    "injection": {"enabled": True},
    "resolver": {"enabled": True},
}


def without_empty(value):
    """The API server omits empty fields, and older versions add `creationTimestamp: null`."""
    if isinstance(value, list):
        return [without_empty(item) for item in value]
    if isinstance(value, dict):
        fields = {name: without_empty(field) for name, field in value.items()}
        return {name: field for name, field in fields.items() if field not in (None, "", [], {})}
    return value


def child(value, step):
    kind, _, name = step.partition(":")
    if kind == "f":
        return value.get(name)
    if kind == "v":
        return json.loads(name)
    key = json.loads(name)
    return next(item for item in value if key.items() <= ({"protocol": "TCP"} | item).items())


def drift(owned_fields, desired, live, path):
    """Yield the differences in the fields that `managedFields` lists as a whole."""
    if not owned_fields and (without_empty(desired) or None) != (without_empty(live) or None):
        yield f"{path}: {desired} became {live}"
    for step, fields in owned_fields.items():
        if step != ".":
            yield from drift(fields, child(desired, step), child(live, step), f"{path}/{step}")


async def drift_after_apply(plane, objects):
    found = []
    for namespace in {item["metadata"].get("namespace", "gtm") for item in objects}:
        desired = [item for item in objects if item["metadata"].get("namespace", "gtm") == namespace]
        output = await plane.kubectl(
            *("apply", "--server-side", "--dry-run=server", "--force-conflicts", "--field-manager=git"),
            *(f"--namespace={namespace}", "--output=json", "--show-managed-fields", "--filename=-"),
            stdin=yaml.safe_dump_all(desired),
        )
        for item, live in zip(desired, json.loads(output)["items"], strict=True):
            (owner,) = [entry for entry in live["metadata"]["managedFields"] if entry["manager"] == "git"]
            found += drift(owner["fieldsV1"], item, live, f"{item['kind']} {item['metadata']['name']}")
    return found


@pytest.mark.parametrize(
    ("chart", "values"),
    [
        ("gtm-manager", {**SPREAD, "identity": RENEWAL}),
        ("gtm-manager", {"site": "eu", "etcd": {"endpoints": ["etcd:2379"], "ca": "PEM"}}),
        ("gtm-cluster-agent", FULL_AGENT),
        ("gtm-cluster-agent", {**AGENT, "identity": SPIRE}),
    ],
    ids=["control-plane", "own-etcd", "agent", "spire"],
)
async def test_server_side_apply_leaves_no_drift(plane, chart, values):
    objects = await render(chart, values, "drift", f"--kube-version={await plane.version()}")
    found = await drift_after_apply(plane, objects)
    assert not found, "\n".join(found)


def without_defaults(value):
    """Omit three fields that the API server fills in, each inside an atomic list or map."""
    if isinstance(value, list):
        return [without_defaults(item) for item in value]
    if not isinstance(value, dict):
        return value
    defaults = [("volumeMode", "Filesystem"), ("protocol", "TCP")]
    if "fieldPath" in value:
        defaults.append(("apiVersion", "v1"))
    return {key: without_defaults(item) for key, item in value.items() if (key, item) not in defaults}


async def test_the_check_finds_omitted_defaults(plane):
    objects = await render("gtm-cluster-agent", AGENT, "drift", f"--kube-version={await plane.version()}")
    objects = [without_defaults(item) for item in objects]
    found = "\n".join(await drift_after_apply(plane, objects))
    assert all(f"f:{field}: " in found for field in ("volumeClaimTemplates", "fieldRef", "ingress")), found
