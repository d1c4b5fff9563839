# SPDX-License-Identifier: Apache-2.0
"""Credential rotation and API server outages, against a real API server.

Each credential test runs twice: with the client as the agent opens it, and as `gtm sync` opens it.
"""

import asyncio
import base64
import ipaddress
import json
import os
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from prometheus_client import CollectorRegistry

from gtm.kubernetes.client import UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.model.errors import GtmError
from gtm.model.ids import ServiceKey
from gtm.sync.kubernetes_client import ClusterObjects, open_cluster
from gtm_agent.kubernetes.leader_election import LeaseElection
from tests.integration.kubernetes.world import NEEDS_PLANE
from tests.support.etcd import EtcdCluster
from tests.support.kubernetes import ADMIN, ControlPlane
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.kubernetes,
    NEEDS_PLANE,
]
USERS = pytest.mark.parametrize("user", ["agent", "sync"])
EXEC_VERSION = "client.authentication.k8s.io/v1"


class CA:
    def __init__(self, name):
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name.from_rfc4514_string(f"CN={name}")
        usage = x509.KeyUsage(False, False, False, False, False, True, False, False, False)
        self.pem = self._sign(self._name, self._key, 3600, x509.BasicConstraints(True, None), usage)

    def issue(self, valid_s=3600):
        """A certificate and key in PEM, for an administrator or for the API server."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name.from_rfc4514_string("CN=test,O=system:masters")
        address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        encoding = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        return self._sign(name, key, valid_s, address, issuer), key.private_bytes(*encoding).decode()

    def _sign(self, name, key, valid_s, *extensions):
        now = datetime.now(UTC)
        span = now - timedelta(hours=1), now + timedelta(seconds=valid_s)
        builder = x509.CertificateBuilder(
            self._name, name, key.public_key(), x509.random_serial_number(), *span
        )
        for extension in (*extensions, x509.SubjectKeyIdentifier.from_public_key(key.public_key())):
            builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


class Server:
    """An API server whose CAs the test owns."""

    def __init__(self, folder, etcd):
        self._folder = folder
        self.client_ca = CA("clients")
        (folder / "clients.crt").write_text(self.client_ca.pem)
        self.replace_ca()
        files = {"client-ca": "clients.crt", "tls-cert": "tls.crt", "tls-private-key": "tls.key"}
        flags = [f"--{flag}-file={folder / name}" for flag, name in files.items()]
        self.plane = ControlPlane("rotation", etcd.endpoints, flags=flags, controllers=False)
        self.token = self.plane.tokens[ADMIN]

    def replace_ca(self):
        self.ca = CA(f"server-{os.urandom(4).hex()}")
        write_pair(self._folder, self.ca.issue())

    def kubeconfig(self, folder, user, trust=None):
        cluster = {"server": self.plane.url, **(trust or {"certificate-authority-data": inline(self.ca.pem)})}
        content = {
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        }
        folder.mkdir(exist_ok=True)
        (folder / "kubeconfig").write_text(yaml.safe_dump(content))
        return folder / "kubeconfig"


def inline(text):
    return base64.b64encode(text.encode()).decode()


def write_pair(folder, pair):
    (folder / "tls.crt").write_text(pair[0])
    (folder / "tls.key").write_text(pair[1])


def plugin(folder, **status):
    """A user whose exec plugin prints `status`. The plugin appends a line to the file `runs` each time."""
    output = {"apiVersion": EXEC_VERSION, "kind": "ExecCredential", "status": status}
    (folder / "output").write_text(json.dumps(output))
    script = f"echo >> {folder}/runs; cat {folder}/output"
    return {"exec": {"apiVersion": EXEC_VERSION, "command": "sh", "args": ["-c", script]}}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def server(tmp_path_factory):
    async with EtcdCluster() as etcd:
        made = Server(tmp_path_factory.mktemp("server"), etcd)
        async with made.plane:
            yield made


@asynccontextmanager
async def client(user, kubeconfig):
    """Yields a function that makes one request and returns whether it succeeded."""
    async with AsyncExitStack() as stack:
        if user == "sync":
            cluster = await stack.enter_async_context(open_cluster(kubeconfig))
        else:
            api = KubernetesApi(kubeconfig)
            stack.push_async_callback(api.close)

        async def works():
            try:
                if user == "sync":
                    await cluster.list(("coordination.k8s.io", "v1", "leases"), "")
                else:
                    await api.get("/apis/coordination.k8s.io/v1/leases", dict)
            except (GtmError, *UNREACHABLE):
                return False
            return True

        yield works


@USERS
async def test_an_exec_token_is_renewed_on_401(server, tmp_path, user):
    async with client(user, server.kubeconfig(tmp_path, plugin(tmp_path, token="revoked"))) as works:
        assert not await works()
        plugin(tmp_path, token=server.token)
        await until_answered(works)
        runs = (tmp_path / "runs").read_text()
        assert all([await works() for _ in range(5)])
        assert (tmp_path / "runs").read_text() == runs, "an accepted token is cached"


@USERS
async def test_an_exec_token_is_renewed_on_expiry(server, tmp_path, user):
    expiry = (datetime.now(UTC) + timedelta(seconds=1)).strftime("%Y-%m-%dT%H:%M:%SZ")
    entry = plugin(tmp_path, token=server.token, expirationTimestamp=expiry)
    async with client(user, server.kubeconfig(tmp_path, entry)) as works:

        async def renewed():
            assert await works()
            return len((tmp_path / "runs").read_text()) > 1

        await until_answered(renewed)


@USERS
async def test_an_exec_certificate_is_renewed(server, tmp_path, user):
    def issue(valid_s):
        certificate, key = server.client_ca.issue(valid_s)
        return plugin(tmp_path, clientCertificateData=certificate, clientKeyData=key)

    async with client(user, server.kubeconfig(tmp_path, issue(-60))) as works:
        assert not await works()
        issue(3600)
        await until_answered(works)


@USERS
async def test_a_token_file_is_reloaded(server, tmp_path, user):
    (tmp_path / "token").write_text("revoked")
    async with client(user, server.kubeconfig(tmp_path, {"tokenFile": "token"})) as works:
        assert not await works()
        (tmp_path / "token").write_text(f"{server.token}\n")
        assert await works()


@USERS
async def test_client_certificate_files_are_reloaded(server, tmp_path, user):
    write_pair(tmp_path, server.client_ca.issue(-60))
    entry = {"client-certificate": "tls.crt", "client-key": "tls.key"}
    async with client(user, server.kubeconfig(tmp_path, entry)) as works:
        assert not await works()
        renewed = server.client_ca.issue()
        (tmp_path / "tls.crt").write_text(renewed[0])
        assert not await works(), "the key does not match yet"
        write_pair(tmp_path, renewed)
        assert await works()


async def test_a_rotated_cluster_ca_is_reloaded(server, tmp_path):
    def write():
        (tmp_path / "ca.crt").write_text(server.ca.pem)
        entry, trust = {"token": server.token}, {"certificate-authority": str(tmp_path / "ca.crt")}
        return server.kubeconfig(tmp_path / "file", entry, trust), server.kubeconfig(tmp_path / "data", entry)

    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(client(user, path))
            for path in write()
            for user in ("agent", "sync")
        ]
        assert [await works() for works in clients] == [True] * 4
        await server.plane.kill()
        server.replace_ca()
        await server.plane.start()
        assert [await works() for works in clients] == [False] * 4, "the new CA is not trusted yet"
        write()
        assert [await works() for works in clients] == [True] * 4


async def test_objects_are_created_updated_listed_and_deleted(server, tmp_path):
    collection = "/api/v1/namespaces/default/configmaps"
    async with KubernetesApi(server.kubeconfig(tmp_path, {"token": server.token})) as api:
        await api.create(collection, dict, {"metadata": {"name": "other"}})
        first = await api.create(collection, dict, {"metadata": {"name": "web", "labels": {"app": "web"}}})
        await api.update(f"{collection}/web", dict, first | {"data": {"a": "1"}})
        last = await api.patch(f"{collection}/web", dict, {"data": {"b": "2"}})
        items, _ = await api.list(collection, dict, label_selector="app=web")
        assert [item["data"] for item in items] == [{"a": "1", "b": "2"}]
        with pytest.raises(KubernetesApiError, match="HTTP 409"):
            await api.delete(f"{collection}/web", resource_version=first["metadata"]["resourceVersion"])
        assert await api.delete(f"{collection}/web", resource_version=last["metadata"]["resourceVersion"])
        assert not await api.delete(f"{collection}/web")


async def test_sync_accepts_a_client_of_the_kubernetes_package(server, tmp_path):
    from kubernetes.aio.config import new_client_from_config

    path = server.kubeconfig(tmp_path, {"token": server.token})
    async with await new_client_from_config(str(path)) as borrowed:
        assert (await ClusterObjects(borrowed).list(("rbac.authorization.k8s.io", "v1", "roles"), "")).items
        assert await ClusterObjects(borrowed).list(("example.test", "v1", "things"), "") is None


async def test_the_active_agent_keeps_its_lease_through_an_outage(server, tmp_path):
    """Eight pairs of agents, because one pair can win the race after the outage by chance."""
    async with AsyncExitStack() as stack:

        def agent(number, identity):
            api = KubernetesApi(server.kubeconfig(tmp_path, {"token": server.token}))
            stack.push_async_callback(api.close)
            return LeaseElection(
                api, ServiceKey("default", f"pair-{number}"), identity, "", CollectorRegistry()
            )

        active, standby = ([agent(number, identity) for number in range(8)] for identity in "ab")
        await asyncio.gather(*(each.wait() for each in active))
        tasks = [asyncio.create_task(each.keep_renewing()) for each in active]
        tasks += [asyncio.create_task(each.wait()) for each in standby]
        try:
            await asyncio.sleep(1)
            await server.plane.kill()
            await asyncio.sleep(5)  # the start adds several seconds
            await server.plane.start()
            done, _ = await asyncio.wait(tasks, timeout=6)
            assert not done
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
