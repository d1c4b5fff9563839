# SPDX-License-Identifier: Apache-2.0
"""`gtm sync`: a real API server on one side, a manager with its etcd on the other."""

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from gtm.api.client import ApiClient
from tests.integration.manager.stage import HOST, open_stage, running
from tests.support.command import Command, interrupt
from tests.support.envoy import eventually
from tests.support.kubernetes import ControlPlane, needs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.kubernetes,
    needs("kube-apiserver", "kubectl"),
]


def service(name: str, port: int = 80, **routing: object) -> dict[str, Any]:
    return {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "GlobalService",
        "metadata": {"namespace": "shop", "name": name},
        "spec": {"ports": [{"name": "http", "port": port}], "routing": routing},
    }


async def condition_of(plane: ControlPlane, name: str) -> tuple[str, str]:
    found = json.loads(await plane.kubectl("get", "gsvc", name, "--namespace=shop", "-o", "json"))
    conditions = found.get("status", {}).get("conditions", [{}])
    return conditions[0].get("status", ""), conditions[0].get("reason", "")


async def stored_ports(managers: ApiClient, name: str) -> list[int]:
    found = await managers.get("documents", kind="GlobalService", namespace="shop", name=name)
    return [port["port"] for each in found for port in each["spec"]["ports"]]


async def test_objects_become_documents_and_learn_what_became_of_them(
    plane: ControlPlane, tmp_path: Path
) -> None:
    shop = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}
    # The fleet has shop/web already, applied by a person.
    await plane.apply(shop, service("cart", strategy="spray"), service("web", port=81))
    async with open_stage(tmp_path) as stage, running(stage.node("m1", dns=None)):
        node = stage.nodes["m1"]
        operator = stage.pki.operator().directory
        environment = {"GTM_API": node.api, "GTM_IDENTITY": str(operator)}
        words = ("sync", "--source", "eu", "--kubeconfig", str(plane.kubeconfig()))
        process = await Command(tmp_path, **environment).start(*words)

        told = partial(condition_of, plane)
        async with ApiClient([node.api], operator) as managers:
            ports = partial(stored_ports, managers)

            async def followed() -> bool:
                return await told("cart") == ("True", "Accepted") and await told("web") == (
                    "False",
                    "Conflict",
                )

            await eventually(followed, "both objects are told", 60)
            assert (await ports("cart"), await ports("web")) == ([80], [80])
            slow = service("cart", port=8080)
            slow["spec"]["dns"] = {"ttl": {"max": "10m"}}
            await plane.apply(slow)

            async def changed() -> bool:
                found = await plane.kubectl(
                    "get", "gsvc", "cart", "--namespace=shop", "-o", "jsonpath={.status}"
                )
                return await ports("cart") == [8080] and "may keep using a failed cluster for 600 s" in found

            await eventually(changed, "the change is followed, and judged")
            claimed = service("web", port=81)
            claimed["spec"]["hosts"] = [HOST]  # Without the zone's only host, gtm would hold the edit.
            claimed["metadata"]["annotations"] = {"gtm.internal/adopt": "true"}
            await plane.apply(claimed)

            async def adopted() -> bool:
                return await ports("web") == [81] and await told("web") == ("True", "Accepted")

            await eventually(adopted, "the object took the document over")
            shown = await plane.kubectl("get", "gsvc", "web", "--namespace=shop")
            assert "eu=" in shown
            assert "8/8" in shown, "endpoints of both clusters"
            homeless = service("cart", port=8080)
            homeless["spec"]["hosts"] = ["cart.example.net"]
            await plane.apply(homeless)

            async def shown_as_not_served() -> bool:
                row = await plane.kubectl("get", "gsvc", "cart", "--namespace=shop")
                return "Not served: cart.example.net is in no DnsZone" in row and "True" not in row

            await eventually(shown_as_not_served, "kubectl shows that DNS does not serve the host")
            await plane.kubectl("delete", "gsvc", "cart", "--namespace=shop")

            async def gone() -> bool:
                return await ports("cart") == []

            await eventually(gone, "the document went with its object")
        ended = await interrupt(process)
    assert ended.code == 0, ended.err
    assert "Traceback" not in ended.err
    events = [json.loads(line)["event"] for line in (ended.out + ended.err).splitlines()]
    assert "documents_followed" in events


async def test_without_a_cluster_it_says_so(tmp_path: Path) -> None:
    environment = {"GTM_API": "127.0.0.1:1", "GTM_IDENTITY": str(tmp_path)}
    bad = tmp_path / "kubeconfig"
    bad.write_text(yaml.safe_dump({"clusters": []}))
    ran = await Command(tmp_path, **environment)("sync", "--source", "eu", "--kubeconfig", str(bad))
    assert ran.code == 2
