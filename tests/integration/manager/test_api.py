# SPDX-License-Identifier: Apache-2.0
"""The API over real mutual TLS: who may come in, who may change what, and what is said when not."""

import asyncio
import io
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest

from gtm.api.client import ApiClient, ApiUnreachable
from gtm.identity.mtls.ssl_context import client_ssl_context
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.errors import ConfigError, GuardRefused, StaleWrite, StoreUnavailable
from tests.integration.manager.stage import Node, Stage, running
from tests.support.pki import make_pki
from tests.support.ports import free_port
from tests.support.waiting import until_answered

pytestmark = pytest.mark.integration

CLUSTER = {
    "apiVersion": "gtm.internal/v1alpha1",
    "kind": "Cluster",
    "metadata": {"name": "ap"},
    "spec": {"locality": {"region": "ap"}, "trustDomain": "ap.test", "state": "joining"},
}


@pytest.fixture
async def node(stage: Stage) -> AsyncIterator[Node]:
    """A manager without DNS, settled."""
    made = stage.node("m1", dns=None)
    async with running(made):
        await stage.settled(made)
        yield made


@asynccontextmanager
async def _session(identity: IdentityFiles | ssl.SSLContext) -> AsyncIterator[aiohttp.ClientSession]:
    context = identity if isinstance(identity, ssl.SSLContext) else client_ssl_context(identity)
    timeout = aiohttp.ClientTimeout(total=45)
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context), timeout=timeout) as session:
        yield session


async def _ask(
    session: aiohttp.ClientSession, node: Node, method: str, path: str, body: bytes | object = None
) -> tuple[int, Any]:
    data = (
        None if body is None else io.BytesIO(body if isinstance(body, bytes) else msgspec.json.encode(body))
    )
    async with session.request(method, f"https://{node.api}{path}", data=data) as response:
        return response.status, msgspec.json.decode(await response.read())


def _faults(answer: tuple[int, Any]) -> tuple[int, str, str]:
    status, value = answer
    return status, value["error"]["code"], "; ".join(value["error"]["faults"])


async def test_every_identity_of_the_control_plane_may_read_and_only_operators_may_write(
    stage: Stage, node: Node
) -> None:
    apply = {"text": msgspec.json.encode(CLUSTER).decode(), "reason": "r"}
    mutations = [
        ("POST", "/api/v1/documents", apply),
        ("DELETE", "/api/v1/documents", {"documents": [["Cluster", "", "eu"]]}),
        ("POST", "/api/v1/overrides", {"cluster": "eu", "action": "drain", "reason": "r"}),
        ("DELETE", "/api/v1/overrides", {"cluster": "eu"}),
        ("POST", "/api/v1/confirm", {"reason": "r"}),
    ]
    for identity in (stage.pki.manager("m2"), stage.pki.dns("d1"), stage.pki.agent("eu")):
        async with _session(identity) as session:
            assert (await _ask(session, node, "GET", "/api/v1/status"))[0] == 200
            assert (await _ask(session, node, "POST", "/api/v1/whatif", {"without": ["eu"]}))[0] == 200
            for method, path, body in mutations:
                status, code, fault = _faults(await _ask(session, node, method, path, body))
                assert (status, code) == (403, "forbidden"), path
                assert "has read-only access" in fault
            dry = {**apply, "dry_run": True}
            status, value = await _ask(session, node, "POST", "/api/v1/documents", dry)
            assert (status, value["changes"], value["written"]) == (200, ["added Cluster/ap"], [])
    assert (await stage.store.list("audit/")).entries == ()
    async with _session(stage.pki.operator()) as session:
        status, value = await _ask(session, node, "POST", "/api/v1/documents", apply)
        assert (status, value["written"]) == (200, ["Cluster/ap"])


async def test_a_header_makes_nobody_an_operator(stage: Stage, node: Node) -> None:
    async with _session(stage.pki.agent("eu")) as session:
        headers = {"X-Forwarded-Client-Cert": f"URI={stage.pki.operator().load().spiffe_id}"}
        url = f"https://{node.api}/api/v1/confirm"
        async with session.post(url, data=b'{"reason": "r"}', headers=headers) as response:
            assert response.status == 403


def _bare(stage: Stage, identity: IdentityFiles | None = None) -> ssl.SSLContext:
    """A client that believes the manager and shows whatever it has."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.load_verify_locations(cadata=stage.pki.control.bundle().pem().decode())
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if identity:
        context.load_cert_chain(identity.svid_path, identity.key_path)
    return context


async def test_nobody_comes_in_without_a_certificate_of_this_control_plane(
    stage: Stage, node: Node, tmp_path: Path
) -> None:
    own, foreign, gateway = (
        stage.pki.operator(),
        make_pki(tmp_path / "foreign").operator(),
        stage.pki.gateway("eu"),
    )
    anonymous, stranger, of_a_cluster = _bare(stage), _bare(stage, foreign), _bare(stage, gateway)
    for context in (anonymous, stranger, of_a_cluster):
        async with _session(context) as session:
            with pytest.raises((aiohttp.ClientError, ssl.SSLError, OSError)):
                await _ask(session, node, "GET", "/healthz")
    async with _session(own) as session, session.get(f"https://{node.api}/healthz") as response:
        assert response.status == 200
    async with ApiClient([node.api], foreign.directory) as client:
        with pytest.raises(ApiUnreachable, match="certificate is not from this control plane"):
            await client.get("status")


WRONG: list[tuple[str, str, object, int, str]] = [
    ("POST", "/api/v1/documents", b"{", 400, "body: Input data was truncated"),
    ("POST", "/api/v1/documents", b"", 400, "body: "),
    ("POST", "/api/v1/documents", {"txt": ""}, 400, "txt"),
    ("POST", "/api/v1/documents", {"text": "a: ["}, 400, "[line 2]"),
    ("POST", "/api/v1/documents", {"text": "kind: Clustr\napiVersion: gtm.internal/v1"}, 400, "apiVersion"),
    ("POST", "/api/v1/documents", {"text": "{}", "force": True}, 400, "needs --reason"),
    ("DELETE", "/api/v1/documents", {"documents": []}, 400, "at least one"),
    ("DELETE", "/api/v1/documents", {"documents": [["Clutter", "", "eu"]]}, 400, "unknown kind"),
    ("DELETE", "/api/v1/documents", {"documents": [["cluster", "", "xx"]]}, 400, "no such resource"),
    ("POST", "/api/v1/overrides", {"cluster": "eu", "action": "drane", "reason": "r"}, 400, "drane"),
    (
        "POST",
        "/api/v1/overrides",
        {"cluster": "xx", "action": "drain", "reason": "r"},
        404,
        "known: eu, us",
    ),
    ("POST", "/api/v1/overrides", {"cluster": "eu", "action": "drain", "reason": " "}, 400, "reason"),
    (
        "POST",
        "/api/v1/overrides",
        {"cluster": "eu", "action": "drain", "reason": "r", "service": "shop/x"},
        404,
        "shop/x",
    ),
    (
        "POST",
        "/api/v1/overrides",
        {"cluster": "eu", "action": "drain", "reason": "r", "weight": -1, "step": 0, "for_s": 0},
        400,
        "and not allowed with other actions; weight: -1 is not in 0..1000000; for_s: 0 is not a",
    ),
    ("DELETE", "/api/v1/overrides", {}, 400, "give ids or a cluster"),
    ("DELETE", "/api/v1/overrides", {"cluster": "eu"}, 404, "no override is set"),
    ("DELETE", "/api/v1/overrides", {"ids": ["x"]}, 400, "not found"),
    ("POST", "/api/v1/confirm", {"reason": "r"}, 400, "no deletion is pending"),
    ("POST", "/api/v1/confirm", {"reason": ""}, 400, "reason"),
    ("POST", "/api/v1/whatif", {"without": ["xx"]}, 404, "known: eu, us"),
    ("POST", "/api/v1/whatif", {}, 400, "whatif"),
    ("POST", "/api/v1/whatif", {"cut": [["eu", "xx"]]}, 404, "known: eu, us"),
    ("POST", "/api/v1/whatif", {"cut": [["eu", "eu"]]}, 400, "eu has no link to itself"),
    ("POST", "/api/v1/whatif", {"cut": [["eu"]]}, 400, "cut"),
    ("GET", "/api/v1/services/shop/xx/history", None, 404, "shop/xx: there is no such service"),
    ("POST", "/api/v1/whatif", {"each": True, "drain": ["eu"]}, 400, "cannot be combined"),
    ("POST", "/api/v1/whatif", {"demand": {"shop/xx": {"eu": 1}}}, 404, "shop/xx: there is no such service"),
    (
        "POST",
        "/api/v1/whatif",
        {"demand": {"shop/web": {"mars": 1}}},
        404,
        "shop/web: mars: there is no such source",
    ),
    ("POST", "/api/v1/whatif", {"demand": {"shop/web": {"eu": -1}}}, 400, "isn't a rate"),
    ("GET", "/api/v1/services/shop/xx", None, 404, "shop/xx: there is no such service"),
    ("GET", "/api/v1/services/shop/xx/explain", None, 404, "shop/xx"),
    ("GET", "/api/v1/services?from=moon", None, 400, "from: moon is neither clients nor cluster"),
    ("GET", "/api/v1/services/shop/web/explain?from=xx", None, 404, "known: clients:default, cluster:eu"),
    ("GET", "/api/v1/services/shop/web/explain?from=moon:eu", None, 404, "moon:eu"),
    ("GET", "/api/v2", None, 404, "no such route"),
    ("PUT", "/api/v1/status", None, 405, "PUT is not supported"),
    ("POST", "/api/v1/overrides", b'{"text": "' + b" " * (9 << 20) + b'"}', 413, "too large"),
]


async def test_what_is_wrong_with_a_request_is_said(stage: Stage, node: Node) -> None:
    async with _session(stage.pki.operator()) as session:
        for method, path, body, status, text in WRONG:
            answer = _faults(await _ask(session, node, method, path, body))
            assert answer[0] == status, (path, answer)
            assert text in answer[2], (path, answer)
    assert (await stage.store.list("audit/")).entries == ()


async def test_every_fault_of_a_text_is_told_at_once(stage: Stage, node: Node) -> None:
    bad = msgspec.json.encode({**CLUSTER, "spec": {"locality": {}, "stat": "active"}}).decode()
    worse = msgspec.json.encode({**CLUSTER, "kind": "Nothing"}).decode()
    async with stage.client(node) as client:
        with pytest.raises(ConfigError) as caught:
            await client.post("documents", {"text": f"{bad}\n---\n{worse}", "reason": "r"})
    assert len(caught.value.faults) >= 3


async def test_documents_go_in_are_shown_and_go_out_again(stage: Stage, node: Node) -> None:
    async with stage.client(node) as client:
        text = msgspec.json.encode(CLUSTER).decode()
        result = await client.post("documents", {"text": text, "reason": "joins"})
        assert result["written"] == ["Cluster/ap"]

        async def shown(count: int) -> bool:
            return len(await client.get("documents", kind="cluster", name="ap")) == count

        await until_answered(lambda: shown(1))
        (stored,) = await client.get("documents", kind="Cluster", name="ap")
        assert stored["spec"]["trustDomain"] == "ap.test"
        assert (await client.post("documents", {"text": text, "reason": "again"}))["changes"] == []
        deletion = {"documents": [["cluster", "", "ap"]], "reason": "leaves"}
        assert await client.delete("documents", deletion) == {"deleted": ["Cluster/ap"]}
        await until_answered(lambda: shown(0))
    assert len((await stage.store.list("audit/")).entries) == 3


async def test_a_document_that_makes_matters_worse_is_refused_unless_forced(stage: Stage, node: Node) -> None:
    thief = {
        "apiVersion": "gtm.internal/v1alpha1",
        "kind": "GlobalService",
        "metadata": {"namespace": "shop", "name": "xweb"},
        "spec": {"hosts": ["web.example.org"], "ports": [{"name": "http", "port": 80, "protocol": "HTTP"}]},
    }
    body = {"text": msgspec.json.encode(thief).decode(), "reason": "I mean it"}
    async with stage.client(node) as client:
        with pytest.raises(GuardRefused, match=r"web.example.org already belongs to shop/web"):
            await client.post("documents", body)
        dry = await client.post("documents", {**body, "dry_run": True})
        assert any("belongs to shop/web" in refusal for refusal in dry["refused"])
        assert (await client.post("documents", {**body, "force": True}))["written"] == [
            "GlobalService/shop/xweb"
        ]


async def test_overrides_are_guarded_listed_and_removed(stage: Stage, node: Node) -> None:
    drain = {"action": "drain", "reason": "kernel update", "step": 1, "for_s": 3600}
    async with stage.client(node) as client:
        assert await client.get("overrides") == []
        eu = (await client.post("overrides", {**drain, "cluster": "eu"}))["id"]

        async def listed(*ids: str) -> bool:
            return [row["id"] for row in await client.get("overrides")] == sorted(ids)

        await until_answered(lambda: listed(eu))
        (row,) = await client.get("overrides")
        assert (row["owner"], row["reason"]) == ("op", "kernel update")
        assert 3500 < row["remaining_s"] <= 3600
        with pytest.raises(GuardRefused, match="drain of us"):
            await client.post("overrides", {**drain, "cluster": "us"})
        forced = {**drain, "cluster": "us", "force": True}
        us = (await client.post("overrides", forced))["id"]
        await until_answered(lambda: listed(eu, us))
        assert await client.delete("overrides", {"cluster": "eu", "action": "drain"}) == {"removed": [eu]}
        await until_answered(lambda: listed(us))


async def test_of_two_drains_at_once_one_is_stale_or_refused(stage: Stage, node: Node) -> None:
    async with stage.client(node) as client:
        results = await asyncio.gather(
            *(
                client.post("overrides", {"cluster": name, "action": "drain", "reason": "r", "step": 1})
                for name in ("eu", "us")
            ),
            return_exceptions=True,
        )
    assert sorted(isinstance(result, dict) for result in results) == [False, True]
    (lost,) = [result for result in results if not isinstance(result, dict)]
    assert isinstance(lost, StaleWrite | GuardRefused)


async def _read_between_heartbeats(client, names):
    """Return the status and the named views, from a period in which the status of these did not change."""
    async with asyncio.timeout(90):
        while True:
            before = await client.get("status")
            views = {name: await client.get(name) for name in names}
            after = await client.get("status")
            if all(before[name] == after[name] for name in names):
                return after, views


async def test_views_agree_with_each_other(stage: Stage, node: Node) -> None:
    async with stage.client(node) as client:
        status, views = await _read_between_heartbeats(client, ("clusters", "witnesses", "gateways"))
        assert status["clusters"] == views["clusters"]
        assert status["witnesses"] == views["witnesses"]
        assert status["gateways"] == views["gateways"] == []
        assert [row["name"] for row in status["clusters"]] == ["eu", "us"]
        assert all((row["services"], row["healthy"]) == (1, 4) for row in status["clusters"])
        rows = await client.get("services")
        assert {row["source"] for row in rows} == {"clients:default", "cluster:eu", "cluster:us"}
        assert await client.get("services", find="WEB.EXAMPLE") == rows
        assert await client.get("services", find="shop/w", **{"from": "clients"}) == rows[:1]
        assert await client.get("services", find="nobody") == []
        plan = await client.get("plan")
        one = await client.get("services/shop/web")
        assert one["plan"] == plan["services"]["shop/web"]
        assert set(one["reports"]) == {"eu", "us"}
        whole = await client.get("services/shop/web/explain")
        part = await client.get("services/shop/web/explain", **{"from": "eu"})
        assert {line["source"] for line in part if line.get("source")} == {"cluster:eu"}
        assert len(part) < len(whole)
        forecast = await client.post("whatif", {"without": ["eu"]})
        assert {change["cluster"] for change in forecast["shares"]} == {"eu", "us"}
        lines: list[int] = []
        each = await client.post("whatif", {"each": True}, heard=lines.append)
        assert set(each) == {"eu", "us"}
        assert sum(lines) == 2
        names = {"verdict", "outcomes", "totals", "unserved", "impact"} | forecast.keys() & {"route_outcomes"}
        assert each["eu"] == {name: forecast[name] for name in names}
        pairs = await client.post("whatif", {"each": True, "pairs": True})
        assert list(pairs) == ["eu", "us", "eu+us"]
        asked = {"demand": {"shop/web": {"eu": 5, "clients:default": 7}}}
        assert not (await client.post("whatif", asked))["outcomes"]


async def test_a_destination_rule_is_kept_and_what_it_leaves_out_is_told(stage: Stage, node: Node) -> None:
    setting = {"failover": [{"from": "eu", "to": "us"}]}
    policy = {"loadBalancer": {"localityLbSetting": setting}, "outlierDetection": {"interval": "1s"}}
    rule = {
        "apiVersion": "networking.istio.io/v1",
        "kind": "DestinationRule",
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"host": "web.shop.svc.cluster.local", "trafficPolicy": {**policy, "tunnel": {}}},
    }
    async with stage.client(node) as client:
        done = await client.post("documents", {"text": msgspec.json.encode(rule).decode(), "reason": "r"})
        assert done["written"] == ["DestinationRule/shop/web"]
        assert any("spec.trafficPolicy.tunnel: isn't supported" in each for each in done["findings"])
        assert any("ignores this setting" in each for each in done["findings"])

        async def kept() -> bool:
            found = await client.get("documents", kind="DestinationRule")
            parts = [each["spec"]["trafficPolicy"]["loadBalancer"]["localityLbSetting"] for each in found]
            return [part["failover"] for part in parts] == [setting["failover"]]

        await until_answered(kept)


@pytest.mark.own_etcd
async def test_events_tell_of_changes_and_of_etcd(stage: Stage, node: Node) -> None:
    async with stage.client(node) as client:
        stream = client.events()
        first = await anext(stream)
        assert first["digests"]["plan"]
        assert first["etcd_connected"]
        await client.post("overrides", {"cluster": "eu", "action": "drain", "reason": "r", "step": 1})
        async for event in stream:
            if event["digests"]["plan"] != first["digests"]["plan"]:
                break
        await stage.etcd.members[0].kill()
        async with asyncio.timeout(90):
            async for event in stream:
                if not event["etcd_connected"]:
                    break
        await stream.aclose()  # type: ignore[attr-defined]


@pytest.mark.own_etcd
async def test_while_etcd_is_down_reads_go_on_and_changes_are_unavailable(stage: Stage, node: Node) -> None:
    async with stage.client(node) as client:
        await stage.etcd.members[0].kill()
        with pytest.raises(StoreUnavailable):
            await client.post("documents", {"text": msgspec.json.encode(CLUSTER).decode(), "reason": "r"})
        with pytest.raises(StoreUnavailable):
            await client.post("overrides", {"cluster": "eu", "action": "drain", "reason": "r"})
        assert (await client.get("services"))[0]["targets"]
        assert not (await client.get("status"))["etcd_connected"]
    async with _session(stage.pki.operator()) as session:
        body = {"cluster": "eu", "action": "drain", "reason": "r"}
        assert _faults(await _ask(session, node, "POST", "/api/v1/overrides", body))[:2] == (
            503,
            "unavailable",
        )


async def test_health_and_metrics_need_no_identity_on_their_own_listener(stage: Stage) -> None:
    port = free_port()
    node = stage.node("m2", dns=None, health={"listen": f"127.0.0.1:{port}"})
    async with running(node), aiohttp.ClientSession() as session:
        await stage.settled(node)
        for path in ("healthz", "readyz", "metrics"):
            async with session.get(f"http://127.0.0.1:{port}/{path}") as response:
                assert response.status == 200
                text = await response.text()
        assert "gtm_planner_cycles_total" in text
        async with session.get(f"http://127.0.0.1:{port}/api/v1/status") as response:
            assert response.status == 404


async def test_the_client_asks_the_next_manager_and_says_why_none_answers(stage: Stage, node: Node) -> None:
    dead = f"127.0.0.1:{free_port()}"
    identity = stage.pki.operator().directory
    async with ApiClient([dead, node.api], identity) as client:
        assert (await client.get("status"))["name"] == "m1"
        assert (await client.post("whatif", {"drain": ["eu"]}))["shares"]
        assert (await anext(client.events()))["position"]
    async with ApiClient([dead], identity) as client:
        with pytest.raises(ApiUnreachable, match=f"{dead}: Connect"):
            await client.get("status")
        with pytest.raises(ApiUnreachable):
            await anext(client.events())


async def test_the_decision_log_tells_why_and_a_reader_resumes_it(stage: Stage, node: Node) -> None:
    async with stage.client(node) as client, _session(stage.pki.operator()) as session:
        await client.post("overrides", {"cluster": "eu", "action": "drain", "reason": "kernel", "step": 1})

        async def told() -> bool:
            return bool(await client.get("decisions", kind="shares"))

        await until_answered(told)
        log = await client.get("decisions")
        intent, shares = log[-1], await client.get("decisions", kind="shares", subject="shop/web")
        assert (intent["kind"], intent["after"], intent["reason"]) == (
            "intent",
            {"eu": "drain"},
            "op: kernel",
        )
        assert all(entry["before"].get("eu") and "eu" not in entry["after"] for entry in shares)
        assert "eu is drained" in shares[0]["reason"]
        url = f"https://{node.api}/api/v1/events"
        async with session.get(url, headers={"Last-Event-ID": intent["id"]}) as stream:
            missed = [line async for line in _lines(stream, len(log) - 1)]
        assert missed == [entry["id"] for entry in reversed(log[:-1])]
        async with session.get(url, headers={"Last-Event-ID": "another.7"}) as stream:
            assert await stream.content.readline() == b"event: reset\n"


async def _lines(stream: aiohttp.ClientResponse, count: int) -> AsyncIterator[str]:
    """The next ids."""
    while count:
        line = await stream.content.readline()
        if line.startswith(b"id: "):
            count -= 1
            yield line[4:].decode().strip()


async def test_the_doctor_looks_at_processes_certificates_and_members_of_etcd(
    stage: Stage, node: Node
) -> None:
    found: list[str] = []

    async def has_heard_of_itself() -> bool:
        found[:] = [f"{risk['rule']}: {risk['what']}" for risk in (await stage.ask(node, "doctor"))["risks"]]
        return any(risk.startswith("processes: m1 is the only manager") for risk in found)

    await until_answered(has_heard_of_itself)
    assert any(risk.startswith("store: 127.0.0.1 runs 1 of 1 etcd members") for risk in found)
    assert not [risk for risk in found if risk.startswith("identities")]
