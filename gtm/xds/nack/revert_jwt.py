# SPDX-License-Identifier: Apache-2.0
"""Reverts a JWT issuer's keys in a shared extension config or listener when Envoy rejects them. Pure.

The other issuers are unchanged, and tokens are always verified.
"""

import json
import re
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from functools import lru_cache
from hashlib import sha256

from envoy.config.listener.v3 import listener_pb2
from envoy.extensions.filters.http.jwt_authn.v3.config_pb2 import JwtAuthentication, JwtProvider

from gtm.xds.resource import LISTENER, Resource, make_resource
from gtm.xds.resources.http_filters.jwt_discovery import is_jwt_config, read_config, write_config
from gtm.xds.resources.listener.filter_inspection import connection_managers
from gtm.xds.resources.proto import pack

PART_PREFIX = "RequestAuthentication/"
_ISSUER_IN_NACK = re.compile(r"Provider '([^'/ ]+/[^'/ ]+/\d+)[' ]")
_UNUSABLE_PUBLIC_KEY = urlsafe_b64encode(sha256(b"nobody's key").digest()).decode().rstrip("=")
_REJECT_ALL_JWKS = json.dumps(
    {"keys": [{"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": _UNUSABLE_PUBLIC_KEY}]}
)
"""A JWKS that verifies no token. Its public key is a hash, so nobody has the private key."""


def issuers_in_nack(nack_message: str) -> set[str]:
    """Return the issuers that an Envoy NACK names, each as `RequestAuthentication/namespace/name/index`."""
    return {PART_PREFIX + name for name in _ISSUER_IN_NACK.findall(nack_message)}


def issuer_config(listener_or_config: Resource, issuer_part_name: str) -> bytes:
    """Return an issuer's serialised JwtProvider, or empty bytes if the resource has none."""
    providers = _providers(_parse(listener_or_config), issuer_part_name)
    return next((bytes(provider.SerializeToString(deterministic=True)) for provider in providers), b"")


@lru_cache(maxsize=64)
def revert_issuer_keys(
    listener_or_config: Resource, issuer_part_name: str, last_acked: Resource | None
) -> Resource:
    """Restore the issuer's keys from `last_acked`. If it had no keys, all of its tokens are rejected."""
    acked_provider = JwtProvider.FromString(
        issuer_config(last_acked, issuer_part_name) if last_acked else b""
    )
    message = _parse(listener_or_config)
    for provider in _providers(message, issuer_part_name):
        keys = acked_provider.local_jwks.inline_string if acked_provider.issuer == provider.issuer else ""
        provider.local_jwks.inline_string = keys or _REJECT_ALL_JWKS
    if isinstance(message, JwtAuthentication):
        return _with_new_version(write_config(listener_or_config.name, message), listener_or_config)
    return make_resource(LISTENER, listener_or_config.name, message)


def revert_jwt_config(rejected_config: Resource, last_acked: Resource | None) -> Resource:
    """Return the last ACKed extension config. Without one, every route that needs a token is rejected."""
    return _with_new_version(
        last_acked or write_config(rejected_config.name, JwtAuthentication()), rejected_config
    )


def _with_new_version(reverted_config: Resource, rejected_config: Resource) -> Resource:
    """Give a config a new version. Envoy remembers a rejected one, and would reject later listeners."""
    return reverted_config.with_version(f"{rejected_config.version}.reverted")


def _parse(resource: Resource) -> JwtAuthentication | listener_pb2.Listener:
    return (
        read_config(resource) if is_jwt_config(resource) else listener_pb2.Listener.FromString(resource.body)
    )


def _providers(
    message: JwtAuthentication | listener_pb2.Listener, issuer_part_name: str
) -> Iterator[JwtProvider]:
    """Yield each JwtProvider of the issuer. The caller's changes are written back to the message."""
    name = issuer_part_name.removeprefix(PART_PREFIX)
    if isinstance(message, JwtAuthentication):
        yield from (message.providers[key] for key in sorted(message.providers) if key.startswith(f"{name} "))
        return
    for network_filter, manager in connection_managers(message):
        for http_filter in manager.http_filters:
            config = JwtAuthentication()
            if http_filter.typed_config.Unpack(config) and name in config.providers:
                yield config.providers[name]
                http_filter.typed_config.CopyFrom(pack(config))
        network_filter.typed_config.CopyFrom(pack(manager))
