# SPDX-License-Identifier: Apache-2.0
"""Reads the API server's address, its CA and the user's credentials from a kubeconfig or a service account.

Every file is read into memory, so comparing two results shows whether anything was rotated. The `kubernetes`
package opens a socket when it is imported, so functions import it on first use.
"""

import base64
import os
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import yaml
lazy from kubernetes.aio.client import Configuration
lazy from kubernetes.aio.config import ConfigException, load_incluster_config
lazy from kubernetes.aio.config.kube_config import ConfigNode

from gtm.model.ids import UnixTime
from gtm.runtime.files.encoding import read_text
from gtm.runtime.files.pem import read_pem


class CredentialsError(OSError):
    """The configuration is unusable, or a credential plugin failed."""


class ExecVariable(msgspec.Struct, frozen=True):
    name: str
    value: str = ""


class ExecConfig(msgspec.Struct, frozen=True, rename="camel"):
    """`user.exec` in a kubeconfig."""

    api_version: str
    command: str
    args: tuple[str | int | float, ...] | None = None
    env: tuple[ExecVariable, ...] | None = None
    interactive_mode: str | None = None


class _Cluster(msgspec.Struct, rename="kebab"):
    server: str
    certificate_authority: str | None = None
    certificate_authority_data: str | None = None
    insecure_skip_tls_verify: bool | None = None
    tls_server_name: str | None = None
    proxy_url: str | None = None


class _User(msgspec.Struct, rename="kebab"):
    token: str | None = None
    token_file: str | None = msgspec.field(default=None, name="tokenFile")
    client_certificate: str | None = None
    client_certificate_data: str | None = None
    client_key: str | None = None
    client_key_data: str | None = None
    username: str | None = None
    password: str | None = None
    exec: ExecConfig | None = None
    auth_provider: dict[str, object] | None = None


@dataclass(frozen=True, slots=True)
class KubernetesApiServer:
    """An API server and how to verify it. An empty `ca_pem` selects the system's trust store."""

    url: str
    ca_pem: bytes = b""
    verify_tls: bool = True
    tls_server_name: str | None = None
    proxy_url: str | None = None


@dataclass(frozen=True, slots=True)
class Credential:
    """An `Authorization` header, a client certificate with its key in PEM, or both."""

    authorization_header: str = field(default="", repr=False)
    certificate_and_key: bytes = field(default=b"", repr=False)
    expires_at: UnixTime | None = None
    """Unix time; None if the expiry is unknown."""


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """The result of one read. `auth_plugin` is an exec plugin or an `auth-provider` entry."""

    server: KubernetesApiServer
    credential: Credential
    auth_plugin: ExecConfig | dict[str, object] | None = field(default=None, repr=False)
    context_name: str | None = None

    @property
    def anonymous(self) -> bool:
        """Whether the configuration names no credential at all."""
        return self.auth_plugin is None and self.credential == Credential()


def read_kubeconfig_or_in_cluster(
    kubeconfig: Path | None, context_name: str | None, previous: ClientConfig | None
) -> ClientConfig:
    """Read a kubeconfig, or the pod's service account if `kubeconfig` is None. Raises CredentialsError.

    A reload stays on the context of `previous`, so `kubectl config use-context` cannot move a running process
    to another cluster.
    """
    try:
        config = (
            _read_kubeconfig(kubeconfig, context_name, previous) if kubeconfig else _read_service_account()
        )
    except yaml.YAMLError as error:  # its message quotes the file, which holds secrets
        raise CredentialsError(f"{kubeconfig}: invalid YAML") from error
    except (TypeError, KeyError, AttributeError) as error:  # the library does not validate the structure
        raise CredentialsError(f"{kubeconfig}: not a valid kubeconfig") from error
    except (ConfigException, OSError, ValueError, msgspec.ValidationError) as error:
        raise CredentialsError(f"{kubeconfig or 'service account'}: {error}") from error
    if previous and config.anonymous and not previous.anonymous and config.server == previous.server:
        raise CredentialsError(f"{kubeconfig}: the user's credentials are missing")
    return config


def bearer_header(token: str) -> str:
    """Return the `Authorization` header for a token. Raises ValueError."""
    token = token.strip()
    if not token or not token.isprintable():
        raise ValueError("the token is empty or contains control characters")
    return f"Bearer {token}"


def _read_service_account() -> ClientConfig:
    loaded = Configuration()
    load_incluster_config(loaded, try_refresh_token=False)
    token = loaded.api_key["BearerToken"].partition(" ")[2]
    return ClientConfig(
        KubernetesApiServer(loaded.host, _read_inline_or_file(Path(), loaded.ssl_ca_cert)),
        Credential(bearer_header(token)),
    )


def _merge_files(path_list: Path) -> ConfigNode:
    """Merge the files of a list such as `a:b`. The library's own merger would decode them itself."""
    paths = [os.path.expanduser(name) for name in str(path_list).split(os.pathsep)]
    files = {path: yaml.safe_load(read_text(Path(path))) for path in paths if os.path.exists(path)}
    if not files:
        raise ValueError("no such file")
    merged = {key: value for config in files.values() for key, value in config.items()}
    for kind in ("clusters", "contexts", "users"):
        by_name: dict[str, ConfigNode] = {}
        for path, config in files.items():
            for entry in config.get(kind) or ():
                by_name.setdefault(entry["name"], ConfigNode(f"{path}/{kind}/{entry['name']}", entry, path))
        merged[kind] = list(by_name.values())
    return ConfigNode(str(path_list), merged)


def _read_kubeconfig(path: Path, context_name: str | None, previous: ClientConfig | None) -> ClientConfig:
    root = _merge_files(path)
    name = context_name or (previous and previous.context_name) or root["current-context"]
    renamed = (
        previous is not None and not context_name and not root["contexts"].get_with_name(name, safe=True)
    )
    if renamed:
        name = root["current-context"]
    selected = root["contexts"].get_with_name(name)["context"]
    cluster = root["clusters"].get_with_name(selected["cluster"])
    server = _server(msgspec.convert(cluster["cluster"].value, _Cluster), Path(cluster.path).parent)
    if renamed and previous and server.url != previous.server.url:
        raise ValueError(f"context {previous.context_name} is gone, and {name} is another cluster")
    entry = root["users"].get_with_name(selected.safe_get("user"), safe=True)
    if entry is None:
        return ClientConfig(server, Credential(), context_name=name)
    user = msgspec.convert(entry.safe_get("user") or {}, _User)
    directory = Path(entry.path).parent
    plugin = user.exec
    if plugin and "/" in plugin.command and (directory / plugin.command).exists():
        plugin = msgspec.structs.replace(plugin, command=str((directory / plugin.command).absolute()))
    return ClientConfig(server, _credential(user, directory), plugin or user.auth_provider, name)


def _server(cluster: _Cluster, kubeconfig_directory: Path) -> KubernetesApiServer:
    url = cluster.server.rstrip("/")
    data = cluster.certificate_authority_data
    ca = (
        _read_inline_or_file(kubeconfig_directory, cluster.certificate_authority, data)
        if url.startswith("https")
        else b""
    )
    return KubernetesApiServer(
        url, ca, not cluster.insecure_skip_tls_verify, cluster.tls_server_name, cluster.proxy_url
    )


def _credential(user: _User, kubeconfig_directory: Path) -> Credential:
    authorization = ""
    if user.token_file and (not user.token or (kubeconfig_directory / user.token_file).exists()):
        authorization = bearer_header(read_text(kubeconfig_directory / user.token_file))
    elif user.token:
        authorization = bearer_header(user.token)
    elif user.username and user.password:
        authorization = "Basic " + base64.b64encode(f"{user.username}:{user.password}".encode()).decode()
    certificate = _read_inline_or_file(
        kubeconfig_directory, user.client_certificate, user.client_certificate_data
    )
    key = _read_inline_or_file(kubeconfig_directory, user.client_key, user.client_key_data)
    return Credential(authorization, certificate + b"\n" + key if certificate else b"")


def _read_inline_or_file(directory: Path, file_path: str | None, inline_base64: str | None = None) -> bytes:
    """Return inline base64 data or a file's content, or nothing if neither is configured."""
    if inline_base64:
        return base64.b64decode(inline_base64)
    if not file_path:
        return b""
    content = read_pem(directory / file_path)
    if not content.strip():
        raise ValueError(f"{file_path} is empty")
    return content
