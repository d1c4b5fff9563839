# SPDX-License-Identifier: Apache-2.0
"""Adds the log of partners' failed TLS handshakes to the ingress listener, where that ends no session. Pure.

Only a listener's own access log sees a failed handshake, and a change to that log drains all filter chains.
A feature in the bootstrap would restart the chart's gateways. So an Envoy gets the log with its first ingress
listener, and a suffix on the listener's version tells every later agent to keep it. Only the xDS stream
learns that version before it must respond, so this is no pass of gtm.xds.pipeline.
"""

from collections.abc import Set as AbstractSet

from envoy.config.listener.v3.listener_pb2 import Listener
from msgspec.structs import replace

from gtm.xds.gateway.attempt_stats import _handshake_logger, can_count_attempts
from gtm.xds.protocol.subscription import ParsedXdsRequest, Variant, XdsResponse
from gtm.xds.resource import LISTENER, Resource
from gtm.xds.resources.names import ListenerName

_VERSION_SUFFIX = "+handshakes"


class HandshakeLog:
    """Translates between one stream's messages and the snapshots, which have neither log nor suffix."""

    def __init__(self, variant: Variant, envoy_extensions: AbstractSet[str]) -> None:
        self._is_undecided = variant is Variant.DELTA and can_count_attempts(envoy_extensions)
        self.is_enabled = False

    def read(self, request: ParsedXdsRequest) -> ParsedXdsRequest:
        if not (self._is_undecided and request.type_url == LISTENER):
            return request
        self._is_undecided = False
        versions = dict(request.initial_versions)
        version = versions.get(ListenerName.INGRESS)
        self.is_enabled = version is None or version.endswith(_VERSION_SUFFIX)
        if version is not None:
            versions[ListenerName.INGRESS] = version.removesuffix(_VERSION_SUFFIX)
        return replace(request, initial_versions=versions)

    def add_to(self, response: XdsResponse) -> XdsResponse:
        if not (self.is_enabled and response.type_url == LISTENER):
            return response
        return replace(response, resources=tuple(map(_with_log, response.resources)))


def _with_log(listener: Resource) -> Resource:
    if listener.name != ListenerName.INGRESS:
        return listener
    # Protobuf merges concatenated messages.
    log = Listener(access_log=[_handshake_logger()]).SerializeToString(deterministic=True)
    return Resource(LISTENER, listener.name, listener.version + _VERSION_SUFFIX, (*listener.parts, log))
