# SPDX-License-Identifier: Apache-2.0
"""Connects the renewal job to the Kubernetes API server or local files, and to etcd."""

import base64
import tempfile
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path

import msgspec
from prometheus_client import CollectorRegistry

from gtm.identity.key_files import replace_files_atomically
from gtm.kubernetes.client import UNREACHABLE, KubernetesApi
from gtm.model.errors import GtmError
from gtm.renewal.identity_secret import BUNDLE, CHAIN, KEY, PENDING_KEY, IdentitySecret
from gtm.runtime.files.atomic import replace_files
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.fenced_store import FencedEtcdStore
from gtm.store.known_lineages import KnownLineages
from gtm.store.protocol import Store


class _SecretVersionMetadata(msgspec.Struct, rename="camel"):
    resource_version: str


class _Secret(msgspec.Struct):
    metadata: _SecretVersionMetadata
    data: dict[str, bytes] = {}


class KubernetesSecrets:
    """Implements `gtm.renewal.job.SecretReaderWriter` with the verbs get and patch."""

    def __init__(self, api: KubernetesApi, namespace: str) -> None:
        self._api = api
        self._path = f"/api/v1/namespaces/{namespace}/secrets"
        self._last_seen: dict[str, _Secret] = {}

    async def read(self, name: str) -> Mapping[str, bytes]:
        with _translate_errors():
            self._last_seen[name] = await self._api.get(f"{self._path}/{name}", _Secret)
        return self._last_seen[name].data

    async def write(self, name: str, data: Mapping[str, bytes]) -> None:
        previous = self._last_seen[name]
        removed = dict.fromkeys(previous.data)
        encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
        patch = {
            "metadata": {"resourceVersion": previous.metadata.resource_version},
            "data": removed | encoded,
        }
        with _translate_errors():
            self._last_seen[name] = await self._api.patch(f"{self._path}/{name}", _Secret, patch)


class DirectorySecrets:
    """Implements `gtm.renewal.job.SecretReaderWriter` with subdirectories, for a single writer."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    async def read(self, name: str) -> Mapping[str, bytes]:
        paths = (self._directory / name / file for file in (BUNDLE, CHAIN, KEY, PENDING_KEY))
        try:
            return {path.name: path.read_bytes() for path in paths if path.exists()}
        except OSError as error:
            raise GtmError(str(error)) from error

    async def write(self, name: str, data: Mapping[str, bytes]) -> None:
        directory = self._directory / name
        try:
            replace_files_atomically(directory, {file: (content, 0o600) for file, content in data.items()})
            if PENDING_KEY not in data:
                (directory / PENDING_KEY).unlink(missing_ok=True)
        except OSError as error:
            raise GtmError(str(error)) from error


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except UNREACHABLE as error:
        reason = str(error) or type(error).__name__
        raise GtmError(f"the Kubernetes API server is unreachable: {reason}") from error


@asynccontextmanager
async def open_etcd(
    options: EtcdClientConfig, identity_secret: IdentitySecret, *, server_ca: Path | None = None
) -> AsyncIterator[Store]:
    """Connect with an identity. The client reads only files, so the key is in a private directory."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        data = identity_secret.to_data()
        replace_files([(directory / file, data[file], 0o600) for file in (BUNDLE, CHAIN, KEY)])
        tls = TlsFiles(server_ca or directory / BUNDLE, directory / CHAIN, directory / KEY)
        store = FencedEtcdStore(replace(options, tls=tls), CollectorRegistry(), KnownLineages())
        try:
            yield store
        finally:
            await store.close()
