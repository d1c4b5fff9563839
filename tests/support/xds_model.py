# SPDX-License-Identifier: Apache-2.0
"""A model of an xDS client for one resource type: its subscriptions, resources and NACKs. Pure.

A test passes it responses in order, with any delay. It rejects a response that has a resource at version BAD,
and names that resource if real clients do.
"""

from collections.abc import Mapping

from gtm.xds.protocol.subscription import ClientImplementation, ParsedXdsRequest, Variant
from gtm.xds.resource import CLUSTER, ROUTE

BAD = "bad"


class ClientModel:
    """Tracks the version of each resource. Methods that change its state return the request to send."""

    def __init__(
        self, variant: Variant, type_url: str, dialect: ClientImplementation = ClientImplementation.OTHER
    ) -> None:
        self.type_url = type_url
        self.names: frozenset[str] = frozenset()
        self.versions: dict[str, str] = {}
        self._delta = variant is Variant.DELTA
        self._is_full_state = type_url == CLUSTER and not self._delta
        self._legacy_wildcard = dialect.is_legacy_wildcard(type_url)
        self._legacy = False
        self._nonce = self._version = ""

    def wants(self, name: str) -> bool:
        return name in self.names or "*" in self.names

    def open(self, names: frozenset[str]) -> ParsedXdsRequest:
        """The first request of a stream."""
        self._legacy = not names and self._legacy_wildcard
        self.names = frozenset("*") if self._legacy else names
        self._nonce = ""
        self._forget()
        return ParsedXdsRequest(
            type_url=self.type_url,
            resource_names=tuple(names),
            version=self._version if self.versions and not self._delta else "",
            initial_versions=dict(self.versions) if self._delta else {},
        )

    def reopen(self) -> ParsedXdsRequest:
        """Return the first request after a reconnect."""
        return self.open(frozenset() if self._legacy else self.names)

    def want(self, names: frozenset[str]) -> ParsedXdsRequest | None:
        """Change the subscription, even if responses are still unread."""
        added, dropped = names - self.names, self.names - names
        if not added and not dropped:
            return None
        self.names, self._legacy = names, False
        self._forget()
        if self._delta:
            return ParsedXdsRequest(
                type_url=self.type_url, resource_names=tuple(added), names_to_unsubscribe=tuple(dropped)
            )
        return ParsedXdsRequest(type_url=self.type_url, resource_names=tuple(names), nonce=self._nonce)

    def ask_again(self, name: str) -> ParsedXdsRequest | None:
        """Forget a subscribed resource and request it again. Only a delta client can do this."""
        if not self._delta or name not in self.names:
            return None
        self.versions.pop(name, None)
        return ParsedXdsRequest(type_url=self.type_url, resource_names=(name,))

    def take(
        self, nonce: str, version: str, resources: Mapping[str, str], removed: tuple[str, ...]
    ) -> ParsedXdsRequest:
        """Process a response, and return its ACK or NACK."""
        self._nonce = nonce
        bad = [name for name in resources if resources[name] == BAD and self.wants(name)]
        if not bad:
            if self._is_full_state:
                self.versions = {}
            self.versions.update(resources)
            for name in removed:
                self.versions.pop(name, None)
            self._forget()
            self._version = version
        message = "no such thing" if self.type_url == ROUTE else f"can't take {', '.join(bad)}"
        return ParsedXdsRequest(
            type_url=self.type_url,
            resource_names=() if self._delta or self._legacy else tuple(self.names),
            nonce=nonce,
            version=self._version,
            nack_message=message if bad else None,
        )

    def astray(self, content: Mapping[str, str]) -> dict[str, str | None]:
        """Return the expected version of each resource that differs from `content`. None means absent."""
        differences = {}
        for name in {*content, *self.versions}:
            wanted = content.get(name) if self.wants(name) else None
            is_silent_removal = (
                wanted is None and self.wants(name) and not (self._delta or self._is_full_state)
            )
            if wanted != BAD and not is_silent_removal and self.versions.get(name) != wanted:
                differences[name] = wanted
        return differences

    def _forget(self) -> None:
        self.versions = {name: version for name, version in self.versions.items() if self.wants(name)}
