# SPDX-License-Identifier: Apache-2.0
"""Which module a plugin runs while it is fetched, replaced and restored from the cache."""

import asyncio
import contextlib

import pytest
from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.extensions.filters.http.fault.v3.fault_pb2 import HTTPFault
from envoy.extensions.filters.http.wasm.v3.wasm_pb2 import Wasm
from prometheus_client import CollectorRegistry

from gtm.policy.load import load_documents
from gtm.xds.resource import EXTENSION_CONFIG
from gtm.xds.server.snapshot_cache import SnapshotCache
from gtm.xds.snapshot import build_snapshot
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.config_merger import ConfigMerger
from gtm_agent.gateways.replica_set import GatewayReplicas
from gtm_agent.settings import GatewaySettings
from gtm_agent.wasm.cache import ModuleCache
from gtm_agent.wasm.modules import WasmModuleProvider
from gtm_agent.wasm_settings import WasmSettings
from tests.support.envoy import eventually
from tests.support.gateway_world import Fleet, gateway, route, service_document
from tests.support.pki import cluster_trust_domain, make_pki
from tests.support.wasm import plugin

V1, V2 = b"\0asm\x01\0\0\0" + b"1", b"\0asm\x01\0\0\0" + b"2"


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    return make_pki(tmp_path_factory.mktemp("pki"), ["eu"])


class Agent:
    """The agent's merger with one gateway."""

    def __init__(self, directory, pki, **limits):
        self.pki, self.target = pki, None
        self.replicas = GatewayReplicas("eu-1", SnapshotCache(), lambda: None)
        self.replicas.set_target = lambda target: setattr(self, "target", target)
        self.merger = ConfigMerger(
            [GatewaySettings(name="eu-1", address="127.0.0.1", egress=1, ingress=2, public=3)],
            {"eu-1": self.replicas},
            pki.gateway("eu"),
            AssignmentCache(directory),
            CollectorRegistry(),
            WasmModuleProvider(WasmSettings(modules_dir=directory, **limits), [], directory),
        )
        self.merger.set_services({})

    async def assign(self, text, services=("shop/web",)):
        fleet = Fleet(
            domains={"eu": cluster_trust_domain("eu")},
            bundles=self.pki.bundles(),
            gateways={"eu": (gateway("eu-1", "127.0.0.1"),)},
            services=tuple(map(service_document, services)),
            exports=dict.fromkeys(services, ("eu",)),
            routes=dict.fromkeys(services, (route("eu", {"eu": 100}),)),
            policies=tuple(load_documents(text)[0]),
        )
        self.target = None
        self.merger.set_assignment(build_snapshot(fleet.world(), fleet.plan(), "eu"))
        await eventually(lambda: self.target is not None, "a merge")

    def runs(self, name="a"):
        """Return the plugin's module, or else 'deny' or 'allow'."""
        body = self.target.of(EXTENSION_CONFIG)[f"gtm.wasm/shop/{name}"].body
        config, module = TypedExtensionConfig.FromString(body).typed_config, Wasm()
        if config.Unpack(module):
            return module.config.vm_config.code.local.inline_bytes
        return "deny" if HTTPFault.FromString(config.value).HasField("abort") else "allow"

    @property
    def alert(self):
        return "".join(each.message for each in self.replicas.status.nacks)

    @contextlib.asynccontextmanager
    async def fetching(self):
        task = asyncio.create_task(self.merger.run_modules())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])


async def test_only_running_services_wait_for_the_first_attempt(tmp_path, pki):
    url, agent = f"file://{tmp_path}/a.wasm", Agent(tmp_path, pki)
    await agent.assign(plugin("a", url))
    assert agent.runs("a") == "deny", "a gateway may have enforced it before the agent started"
    await agent.assign(plugin("b", url) + plugin("c", url, "cart"), ("shop/web", "shop/cart"))
    assert (agent.runs("b"), agent.runs("c")) == ("allow", "deny")
    async with agent.fetching():
        await eventually(lambda: agent.runs("b") == "deny", "a failed attempt")
        assert "WasmPlugin/shop/b: cannot fetch the module: the file cannot be read" in agent.alert
        assert "its services respond with 503" in agent.alert
        (tmp_path / "a.wasm").write_bytes(V1)
        await eventually(lambda: agent.runs("b") == agent.runs("c") == V1, "a retry")
    assert agent.alert == ""


async def test_the_cache_survives_a_restart_and_holds_only_modules_in_use(tmp_path, pki):
    source, agent = tmp_path / "a.wasm", Agent(tmp_path, pki)
    source.write_bytes(V1)
    async with agent.fetching():
        await agent.assign(plugin("a", f"file://{source}"))
        await eventually(lambda: bool(ModuleCache(tmp_path / "wasm").load()), "the module is saved")
    source.unlink()
    agent = Agent(tmp_path, pki)
    async with agent.fetching():
        await agent.assign(plugin("a", f"file://{tmp_path}/next.wasm"))
        assert agent.runs() == V1
        await eventually(lambda: "the previous version stays in effect" in agent.alert, "an alert")
        (saved,) = (tmp_path / "wasm").iterdir()
        saved.write_bytes(saved.read_bytes()[:-1] + b"2")
        assert ModuleCache(tmp_path / "wasm").load() == {}
        await agent.assign("")
        await eventually(lambda: not saved.exists(), "the module is deleted")
    assert agent.alert == ""


@pytest.mark.parametrize(("policy", "module"), [("IfNotPresent", V1), ("Always", V2)])
async def test_the_pull_policy_decides_whether_a_change_fetches_again(tmp_path, pki, policy, module):
    source, agent = tmp_path / "a.wasm", Agent(tmp_path, pki)
    source.write_bytes(V1)
    async with agent.fetching():
        await agent.assign(plugin("a", f"file://{source}", imagePullPolicy=policy))
        await eventually(lambda: agent.runs() == V1, "the module")
        source.write_bytes(V2)
        await agent.assign(plugin("a", f"file://{source}", imagePullPolicy=policy, pluginName="renamed"))
        await eventually(
            lambda: b"renamed" in agent.target.of(EXTENSION_CONFIG)["gtm.wasm/shop/a"].body, "it"
        )
    assert agent.runs() == module


async def test_a_module_that_overfills_the_cache_is_rejected(tmp_path, pki):
    url, agent = f"file://{tmp_path}/a.wasm", Agent(tmp_path, pki, max_cache_bytes=len(V1))
    (tmp_path / "a.wasm").write_bytes(V1)
    async with agent.fetching():
        await agent.assign(plugin("a", url))
        await eventually(lambda: agent.runs() == V1, "the module")
        await agent.assign(plugin("a", url) + plugin("b", url))
        await eventually(lambda: "would exceed wasm.max_cache_bytes" in agent.alert, "an alert")
    assert (agent.runs("a"), agent.runs("b")) == (V1, "deny")
