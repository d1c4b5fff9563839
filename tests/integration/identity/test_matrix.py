# SPDX-License-Identifier: Apache-2.0
"""Valid and invalid client certificates at every TLS server of a real manager, agent and gateway."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import grpc
import grpc.aio
import pytest
import pytest_asyncio
import yaml
from cryptography.x509.oid import ExtendedKeyUsageOID

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import issue_identity
from gtm.identity.spiffe_id import SpiffeId, gateway_server_name
from gtm.manager.app import ManagerApp
from gtm.manager.settings import ManagerSettings
from gtm.settings.load import load_settings
from gtm.store import codec, keys
from gtm.store.protocol import Put
from gtm.xds.resource import ASSIGNMENT, LISTENER
from tests.integration.agent.stage import GATEWAY, Stage, stage
from tests.support.envoy import eventually
from tests.support.gateway_world import cluster_document
from tests.support.pki import CONTROL, Leaf, cluster_trust_domain, forge
from tests.support.ports import free_port
from tests.support.xds_client import open_stream

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

US = cluster_trust_domain("us")
EU = cluster_trust_domain("eu")


@dataclass(frozen=True, slots=True)
class TlsServer:
    """A server, the identity that it admits, and a function that connects with a chain and a key."""

    friend: SpiffeId
    enter: Callable[[Path, Path], Awaitable[bool]]

    @property
    def stranger(self) -> str:
        """Another trust domain of the fleet, whose CA must not be trusted for this identity."""
        return EU if self.friend.trust_domain != EU else US


@dataclass
class World:
    """A small fleet's TLS servers, and the places that could leak its secrets."""

    stage: Stage
    app: ManagerApp
    api: str
    bundles: str
    state: Path

    def tls_servers(self) -> dict[str, TlsServer]:
        """Return the servers by name."""
        return {
            "gateway ingress": TlsServer(SpiffeId.of(US, "gateway", "us"), self.through_ingress),
            "manager xDS": TlsServer(SpiffeId.of(CONTROL, "agent", "eu"), self._as_agent),
            "agent xDS": TlsServer(SpiffeId.of(EU, "gateway", "eu"), self._as_gateway),
            "API": TlsServer(SpiffeId.of(CONTROL, "operator", "op"), self._as_operator),
            "bundle endpoint": TlsServer(SpiffeId.of(CONTROL, "manager", "m2"), self._as_partner),
        }

    async def through_ingress(self, chain: Path, key: Path, starting: bool = False) -> bool:
        url = f"https://127.0.0.1:{self.stage.ingress}/"
        return await _asks(url, chain, key, gateway_server_name("eu"), "web.shop.global", starting)

    async def _as_operator(self, chain: Path, key: Path) -> bool:
        return await _asks(f"https://{self.api}/api/v1/status", chain, key)

    async def _as_partner(self, chain: Path, key: Path) -> bool:
        return await _asks(f"https://{self.bundles}/{EU}", chain, key)

    async def _as_agent(self, chain: Path, key: Path) -> bool:
        target, anchors = f"127.0.0.1:{self.stage.manager_port}", self.stage.pki.control.bundle().pem()
        if not await _shakes_hands(target, _careless(chain, key)):
            return False
        async with _calling(target, "manager", anchors, chain, key) as channel:
            return await _is_served(channel, "eu", ASSIGNMENT)

    async def _as_gateway(self, chain: Path, key: Path) -> bool:
        target, anchors = self.stage.xds, self.stage.pki.clusters["eu"].bundle().pem()
        if not await _shakes_hands(target, _careless(chain, key)):
            return False
        async with _calling(target, "agent", anchors, chain, key) as channel:
            return await _is_served(channel, GATEWAY, LISTENER)


def _careless(chain: Path, key: Path) -> ssl.SSLContext:
    """Return a client that trusts any server, because these tests check the servers' validation."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(chain, key)
    return context


async def _asks(url, chain, key, name="localhost", host="localhost", starting=False) -> bool:
    """Return whether the request succeeds. A `starting` gateway may still lack routes or endpoints."""
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(20)) as session,
            session.get(
                url, ssl=_careless(chain, key), server_hostname=name, headers={"host": host}
            ) as response,
        ):
            assert response.status in {200, 401, 403} or starting
            return response.status == 200
    except aiohttp.ClientError:
        return False


async def _shakes_hands(target: str, context: ssl.SSLContext) -> bool:
    """Return whether a gRPC server accepts this client. gRPC's client cannot send some certificates."""
    context.set_alpn_protocols(["h2"])
    host, _, port = target.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port), ssl=context)
    try:
        async with asyncio.timeout(90):
            return bool(await reader.read(1))
    except OSError:
        return False
    finally:
        writer.transport.abort()


def _calling(target: str, kind: str, anchors: bytes, chain: Path, key: Path) -> grpc.aio.Channel:
    credentials = grpc.ssl_channel_credentials(anchors, key.read_bytes(), chain.read_bytes())
    name = ("grpc.ssl_target_name_override", f"{kind}.gtm.internal")
    return grpc.aio.secure_channel(target, credentials, [name, ("grpc.use_local_subchannel_pool", 1)])


async def _is_served(channel: grpc.aio.Channel, node: str, type_url: str) -> bool:
    async with open_stream("", delta=True, node_id=node, channel=channel) as stream:
        try:
            await stream.send(type_url, ["*"])
            await stream.receive()
        except EOFError, grpc.aio.AioRpcError, asyncio.InvalidStateError:
            code = await stream.end()
            assert code in {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.PERMISSION_DENIED}
            return False
        return True


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[World]:
    """Cluster eu has a manager, an agent, a gateway and backends. us has only identities and resources."""
    folder = tmp_path_factory.mktemp("matrix")
    async with AsyncExitStack() as stack:
        made = await stack.enter_async_context(stage(folder))
        made.pki.add_cluster("us")
        api, bundles = (f"127.0.0.1:{free_port()}" for _ in range(2))
        shown = folder / "endpoint"
        issue_identity(made.pki.root / "authorities" / CONTROL, "bundle", "endpoint", shown)
        settings = {
            "name": "m1",
            "etcd": {"endpoints": list(made.etcd.endpoints)},
            "api": {"listen": api},
            "xds": {"listen": f"127.0.0.1:{made.manager_port}"},
            "bundle_endpoints": [{"listen": bundles, "identity": {"dir": str(shown)}}],
            "state_dir": str(folder / "manager"),
            "identity": {"dir": str(made.pki.manager().directory)},
        }
        (folder / "manager.yaml").write_text(yaml.safe_dump(settings))
        app = ManagerApp(load_settings(ManagerSettings, folder / "manager.yaml", {}))
        bundle = Put(keys.bundle("us"), made.pki.clusters["us"].bundle_json().encode())
        document = cluster_document("us", US)
        await app.store.commit([], [bundle, Put(keys.document(document.key), codec.encode(document))])
        serving = asyncio.create_task(app.serve())
        stack.push_async_callback(lambda: asyncio.gather(serving, return_exceptions=True))
        stack.callback(serving.cancel)
        await stack.enter_async_context(made.agent())
        await stack.enter_async_context(made.envoy())
        found = World(made, app, api, bundles, folder / "manager")
        files = made.pki.gateway("us")
        await eventually(
            lambda: found.through_ingress(files.svid_path, files.key_path, starting=True),
            "eu lets us's gateway in",
        )
        yield found


SERVER_ONLY = (ExtendedKeyUsageOID.SERVER_AUTH,)


def certificates(tls_server: TlsServer, stranger: Path) -> dict[str, tuple[str | Path, Leaf]]:
    """Return each case's CA (a trust domain or a directory) and leaf. Only the first is valid."""
    own, friend, other = (
        tls_server.friend.trust_domain,
        str(tls_server.friend),
        f"spiffe://{tls_server.stranger}/gtm/agent/x",
    )
    return {
        "valid": (own, Leaf(uris=(friend,))),
        "forged by another trust domain's authority": (tls_server.stranger, Leaf(uris=(friend,))),
        "of a trust domain that nobody knows": (stranger, Leaf(uris=("spiffe://mars.test/gtm/agent/x",))),
        "signed by a namesake of the authority": (stranger, Leaf(uris=(friend,))),
        "another trust domain's ID": (own, Leaf(uris=(other,))),
        "expired": (own, Leaf(uris=(friend,), starts_s=-600, ends_s=-60)),
        "not yet valid": (own, Leaf(uris=(friend,), starts_s=600)),
        "two URI names, the right one first": (own, Leaf(uris=(friend, other))),
        "two URI names, the right one last": (own, Leaf(uris=(other, friend))),
        "no URI name": (own, Leaf(dns_names=("x.test",), common_name="manager")),
        "a CA's": (own, Leaf(uris=(friend,), ca=True, key_cert_sign=True)),
        "a leaf that may sign": (own, Leaf(uris=(friend,), key_cert_sign=True)),
        "a key for other uses": (own, Leaf(uris=(friend,), digital_signature=False, key_encipherment=True)),
        "for servers only": (own, Leaf(uris=(friend,), purposes=SERVER_ONLY)),
        "a caller who isn't listed": (own, Leaf(uris=(f"spiffe://{own}/ns/shop/sa/web",))),
    }


async def test_every_mtls_server_rejects_invalid_client_certificates(world: World, tmp_path: Path) -> None:
    Authority.create(tmp_path / "stranger", "mars.test")
    authorities = world.stage.pki.root / "authorities"
    found: dict[str, list[str]] = {}
    for name, tls_server in world.tls_servers().items():
        found[name] = []
        for case, (signer, leaf) in certificates(tls_server, tmp_path / "stranger").items():
            chain, key = forge(authorities / signer, leaf)
            (tmp_path / "chain.pem").write_bytes(chain)
            (tmp_path / "key.pem").write_bytes(key)
            if await tls_server.enter(tmp_path / "chain.pem", tmp_path / "key.pem"):
                found[name].append(case)
    expected = {name: ["valid"] for name in world.tls_servers()}
    # Envoy's SPIFFE validator doesn't look at purposes. The certificate is that gateway's own all the same.
    expected["gateway ingress"].append("for servers only")
    # Trust anchors are for everybody: an endpoint must ask for no certificate.
    expected["bundle endpoint"] = list(certificates(world.tls_servers()["bundle endpoint"], tmp_path))
    assert found == expected


async def test_an_agents_certificate_selects_its_assignment_regardless_of_its_node_metadata(
    world: World,
) -> None:
    pki, target = world.stage.pki, f"127.0.0.1:{world.stage.manager_port}"

    async def served(cluster: str) -> str:
        files = pki.agent(cluster)
        anchors = files.bundle_path.read_bytes()
        async with (
            _calling(target, "manager", anchors, files.svid_path, files.key_path) as channel,
            open_stream("", delta=True, node_id="us", metadata={"cluster": "us"}, channel=channel) as line,
        ):
            await line.send(ASSIGNMENT, ["*"])
            (resource,) = (await line.receive()).resources
            return str(resource.version)

    async def each_its_own() -> bool:
        digests = world.app.assignment_digests()
        return digests["eu"] != digests["us"] and {name: await served(name) for name in digests} == digests

    await eventually(each_its_own, "each agent is served its cluster's assignment")


async def test_no_private_key_is_in_etcd_assignments_or_a_managers_state(world: World) -> None:
    stored = (await world.app.store.list()).entries
    assert {entry.key for entry in stored} >= {keys.bundle("eu"), keys.profile("eu")}
    saved = world.state / "world"
    await eventually(saved.exists, "the manager has saved what it knows")
    own = [path.read_bytes() for path in world.state.rglob("*") if path.is_file()]
    assignments = [str(world.app._snapshots.get(f"assignment/{name}")).encode() for name in ("eu", "us")]
    assert not [text for text in (*own, *assignments, *(e.value for e in stored)) if b"PRIVATE KEY" in text]
