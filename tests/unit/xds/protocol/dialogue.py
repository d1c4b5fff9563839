# SPDX-License-Identifier: Apache-2.0
"""One client's dialogue with the pure stream state, written as the client would say it."""

from collections.abc import Mapping

from envoy.config.cluster.v3 import cluster_pb2

from gtm.model.ids import Position
from gtm.xds.protocol.ack_timeout import handle_ack_timeout, stop_waiting_for_ack
from gtm.xds.protocol.ordering import XdsStreamState, handle_stream_request, next_response
from gtm.xds.protocol.snapshot_index import IndexedSnapshot, index_snapshot
from gtm.xds.protocol.subscription import (
    AckResult,
    ClientImplementation,
    ParsedXdsRequest,
    Variant,
    XdsResponse,
    XdsSubscription,
)
from gtm.xds.resource import CLUSTER, Resource, make_resource, make_snapshot

Content = Mapping[str, Mapping[str, str]]
"""Type -> name -> version."""


def resource(type_url: str, name: str, version: str) -> Resource:
    """A resource with the given version; clusters are real ones that use EDS."""
    if type_url != CLUSTER:
        return Resource(type_url, name, version, version.encode())
    message = cluster_pb2.Cluster(name=name, type=cluster_pb2.Cluster.EDS, alt_stat_name=version)
    return Resource(type_url, name, version, make_resource(CLUSTER, name, message).body)


class Dialogue:
    """A client on one stream after another, and the view it is served from."""

    def __init__(
        self, variant: Variant, content: Content, dialect: ClientImplementation = ClientImplementation.ENVOY
    ) -> None:
        self.variant = variant
        self.dialect = dialect
        self.view: IndexedSnapshot | None = None
        self.reconnect()
        self.verdicts: list[AckResult] = []
        self._revision = 0
        self._nonce = 0
        self.publish(content)

    def publish(self, content: Content) -> None:
        self._revision += 1
        resources = [resource(t, name, v) for t, named in content.items() for name, v in named.items()]
        self.view = index_snapshot(self.view, make_snapshot(Position(1, self._revision), resources))

    def reconnect(self) -> None:
        self.state = XdsStreamState(variant=self.variant, client_kind=self.dialect)

    def say(
        self,
        type_url: str,
        names: tuple[str, ...] = (),
        *,
        nonce: str = "",
        error: str | None = None,
        unsubscribe: tuple[str, ...] = (),
        version: str = "",
        initial: Mapping[str, str] | None = None,
    ) -> None:
        self.send(
            ParsedXdsRequest(
                type_url=type_url,
                nonce=nonce,
                nack_message=error,
                resource_names=names,
                names_to_unsubscribe=unsubscribe,
                version=version,
                initial_versions=initial or {},
            )
        )

    def send(self, request: ParsedXdsRequest | None) -> None:
        """A request as it is, if there is any."""
        if request is not None:
            self.state, verdict = handle_stream_request(self.state, request)
            self.verdicts.append(verdict)

    def ack(
        self, response: XdsResponse, names: tuple[str, ...] = (), *, unsubscribe: tuple[str, ...] = ()
    ) -> None:
        self.say(response.type_url, names, nonce=response.nonce, unsubscribe=unsubscribe)

    def nack(self, response: XdsResponse, names: tuple[str, ...] = ()) -> None:
        self.say(response.type_url, names, nonce=response.nonce, error="refused")

    def refuse(self, response: XdsResponse, message: str, names: tuple[str, ...] = ()) -> None:
        """Refuse in words of one's own."""
        self.say(response.type_url, names, nonce=response.nonce, error=message)

    def wait_in_vain(self, type_url: str) -> None:
        """The server gives up waiting for the answer to what it sent last of this type."""
        self.state = self.state.with_subscription(
            handle_ack_timeout(self.state.subscriptions_by_type[type_url])
        )

    def hurry(self, type_url: str) -> None:
        """The server waits no longer for the answer before it sends what is newer."""
        self.state = self.state.with_subscription(
            stop_waiting_for_ack(self.state.subscriptions_by_type[type_url])
        )

    @property
    def last_verdict(self) -> AckResult:
        """What the server made of the last request."""
        return self.verdicts[-1]

    def hear(self) -> XdsResponse | None:
        """The next response, if one is owed."""
        assert self.view is not None
        self._nonce += 1
        self.state, response = next_response(self.state, self.view, str(self._nonce))
        return response

    def heard(self) -> XdsResponse:
        """The next response; there must be one."""
        response = self.hear()
        assert response is not None, "no response was owed"
        return response

    def silent(self) -> bool:
        """Whether nothing is owed."""
        return self.hear() is None

    def subscription(self, type_url: str) -> XdsSubscription:
        return self.state.subscriptions_by_type[type_url]


def names_of(response: XdsResponse) -> dict[str, str]:
    """Name -> version in a response."""
    return {r.name: r.version for r in response.resources}


def names_of_versions(resources: Mapping[str, Resource]) -> dict[str, str]:
    """Name -> version of resources by name."""
    return {name: resource.version for name, resource in resources.items()}
