# SPDX-License-Identifier: Apache-2.0
"""Replaces a NACKed Envoy cluster that turns TLS on, because the gateway would keep using plaintext. Pure.

The usual cause is a certificate file that the gateway lacks. A gateway that already uses TLS keeps its
settings.
"""

from collections.abc import Iterator

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.config.core.v3.base_pb2 import TransportSocket
from envoy.extensions.transport_sockets.internal_upstream.v3.internal_upstream_pb2 import (
    InternalUpstreamTransport,
)
from envoy.extensions.transport_sockets.tls.v3.tls_pb2 import UpstreamTlsContext

from gtm.xds.resource import CLUSTER, Resource, make_resource
from gtm.xds.resources.proto import pack
from gtm.xds.resources.tls.transport_socket import rejecting_upstream_socket


def needs_closing(rejected: Resource, last_acked: Resource | None, *, gateway_has_cluster: bool) -> bool:
    """Return whether the gateway may still send plaintext where the rejected cluster would use TLS."""
    is_new = last_acked is None and not gateway_has_cluster
    # Routes wait for a new cluster, and so keep their old destination. But a gateway that ACKs the cluster
    # of a fleet's service attracts that service's traffic.
    if is_new and Cluster.FromString(rejected.body).HasField("eds_cluster_config"):
        return False
    return close_plaintext(rejected, last_acked) is not (last_acked or rejected)


def close_plaintext(rejected: Resource, last_acked: Resource | None) -> Resource:
    """Return the last ACKed cluster, with failing sockets in place of those that should be TLS but are not.

    If that cluster is unknown, return the rejected one with failing sockets in place of those with files.
    """
    wanted = dict(_sockets(Cluster.FromString(rejected.body)))
    cluster = Cluster.FromString((last_acked or rejected).body)
    unsafe = [
        socket
        for match, socket in _sockets(cluster)
        if (context := _tls_context(wanted.get(match, wanted[b""]))) is not None
        and (_tls_context(socket) is None if last_acked else _reads_files(context))
    ]
    for socket in unsafe:
        _close(socket)
    return make_resource(CLUSTER, rejected.name, cluster) if unsafe else last_acked or rejected


def _sockets(cluster: Cluster) -> Iterator[tuple[bytes, TransportSocket]]:
    """Yield each socket with the endpoint metadata that selects it. The default socket has none."""
    yield b"", cluster.transport_socket
    for match in cluster.transport_socket_matches:
        yield match.match.SerializeToString(deterministic=True), match.transport_socket


def _tls_context(socket: TransportSocket) -> UpstreamTlsContext | None:
    wrapper, context = InternalUpstreamTransport(), UpstreamTlsContext()
    if socket.typed_config.Unpack(wrapper):
        return _tls_context(wrapper.transport_socket)
    return context if socket.typed_config.Unpack(context) else None


def _reads_files(context: UpstreamTlsContext) -> bool:
    common = context.common_tls_context
    return bool(common.tls_certificates or common.validation_context.trusted_ca.filename)


def _close(socket: TransportSocket) -> None:
    wrapper = InternalUpstreamTransport()
    if socket.typed_config.Unpack(wrapper):
        wrapper.transport_socket.CopyFrom(rejecting_upstream_socket())
        socket.typed_config.CopyFrom(pack(wrapper))
    else:
        socket.CopyFrom(rejecting_upstream_socket())
