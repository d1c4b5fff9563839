# SPDX-License-Identifier: Apache-2.0
"""Makes a gateway tell its peers that it has checked the addresses of a TCP or TLS port's callers. Pure.

The gateway says so in the ALPN of the port's egress cluster, because a change to its filter chains would end
their sessions. The manager only marks the cluster, and the agent sets the ALPN. Envoy gets clusters before
listeners, but managers are upgraded before agents, so its listeners make the check by then.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache

from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.extensions.transport_sockets.tls.v3.tls_pb2 import UpstreamTlsContext

from gtm.model.connection_access import OTHER_WORKLOADS
from gtm.model.security import ServiceSecurity
from gtm.model.workload_identity import WorkloadTrust
from gtm.xds.resource import CLUSTER, Resource, XdsSnapshot, make_resource
from gtm.xds.resources import names
from gtm.xds.resources.listener._caller_chains import checked_alpn
from gtm.xds.resources.listener._tcp_admission import has_checked_chain, tests_identities
from gtm.xds.resources.proto import pack

CHECKS_CALLERS = "gtm.checks_callers"
"""The metadata that marks an egress cluster."""


def checks_callers(security: ServiceSecurity, trust: WorkloadTrust | None) -> bool:
    """Return whether a port's policies need the mark, and no first gateway skips a part of them."""
    if not security.has_access_policies:
        return False
    deciding = replace(security, audit=())
    skips_identities = trust is not None and not trust.enforce and tests_identities(deciding)
    return not skips_identities and has_checked_chain(deciding)


@dataclass(slots=True)
class CheckAnnouncer:
    """Sets the ALPN of the marked clusters. It reuses its result while no cluster changes."""

    _source: Mapping[str, Resource] = field(default_factory=dict)
    _result: Mapping[str, Resource] = field(default_factory=dict)

    def apply(self, snapshot: XdsSnapshot) -> XdsSnapshot:
        clusters = snapshot.of(CLUSTER)
        if clusters is not self._source:
            marked = {name: _with_alpn(each) for name, each in clusters.items() if _is_marked(each)}
            self._source, self._result = clusters, {**clusters, **marked} if marked else clusters
        if self._result is clusters:
            return snapshot
        return replace(snapshot, resources={**snapshot.resources, CLUSTER: self._result})


def _is_marked(cluster: Resource) -> bool:
    return CHECKS_CALLERS.encode() in cluster.body


@lru_cache(maxsize=1 << 12)
def _with_alpn(resource: Resource) -> Resource:
    cluster = Cluster.FromString(resource.body)
    for match in cluster.transport_socket_matches:
        context, config = UpstreamTlsContext(), match.transport_socket.typed_config
        if config.Unpack(context) and context.sni.endswith(names.TCP_DOMAIN):
            context.common_tls_context.alpn_protocols.append(checked_alpn(OTHER_WORKLOADS))
            config.CopyFrom(pack(context))
    return make_resource(CLUSTER, resource.name, cluster)
