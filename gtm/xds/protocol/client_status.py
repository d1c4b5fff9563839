# SPDX-License-Identifier: Apache-2.0
"""Summarises a client's ACKs and NACKs, and redacts secrets from NACK messages. Pure."""

import re
from collections.abc import Iterable, Iterator, KeysView, Mapping
from dataclasses import dataclass, field

from gtm.model.report import BbrState
from gtm.xds.protocol.ordering import XdsStreamState
from gtm.xds.protocol.snapshot_index import IndexedSnapshot
from gtm.xds.protocol.subscription import XdsNack
from gtm.xds.resource import Resource

MAX_MESSAGE_LENGTH = 500
_REDACTED = "[redacted]"
_PEM = re.compile(r"-----BEGIN .*?(?:-----END [^-]*-----|\Z)", re.DOTALL)
# Envoy quotes whole resources, as protobuf text or JSON.
_INLINE = re.compile(
    r"""((?:inline_?(?:bytes|string|code)|private_?key)"?\s*:\s*)"(?:[^"\\]|\\.)*(?:"|\Z)""", re.I | re.S
)
# Lua errors quote the start of the script and the text near the error.
_SCRIPT = re.compile(r"""(\[string )".*?(?:"(?=\]:\d)|\Z)|( near )'(?:["']|\[=*\[)[^\n]*""", re.S)
_BASE64 = re.compile(r"[A-Za-z0-9+/_=-]{64,}")


class ResourceVersions(Mapping[str, str]):
    """A mapping from resource name to version that does not copy the resources."""

    __slots__ = ("_resources",)

    def __init__(self, resources: Mapping[str, Resource]) -> None:
        self._resources = resources

    def __getitem__(self, name: str) -> str:
        return self._resources[name].version

    def __iter__(self) -> Iterator[str]:
        return iter(self._resources)

    def __len__(self) -> int:
        return len(self._resources)

    def keys(self) -> KeysView[str]:
        """Return the underlying mapping's keys, which are much faster to query than the generic view."""
        return self._resources.keys()

    def __repr__(self) -> str:
        return repr(dict(self))


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientStatus:
    """One client's status, from its newest ADS stream or its newest stream of each type.

    All mappings are keyed by type URL. `acked_by_type` maps resource names to ACKed versions; for
    state of the world, these are the contents of the ACKed responses. `nacks_by_type` keeps a type's last
    NACK until its next ACK.
    """

    connected: bool
    acked_by_type: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    synced_version_by_type: Mapping[str, str] = field(default_factory=dict)
    """The snapshot version of each fully synced type. Pending and NACKed types are omitted."""
    nacks_by_type: Mapping[str, XdsNack] = field(default_factory=dict)
    logs_handshakes: bool = False
    """Whether the client's ingress listener has the log of failed handshakes."""
    bbr: BbrState = BbrState.OFF


def stream_client_status(
    state: XdsStreamState, snapshot: IndexedSnapshot | None, *, connected: bool
) -> ClientStatus:
    subscriptions = state.subscriptions_by_type.values()
    return ClientStatus(
        connected=connected,
        acked_by_type={
            subscription.type_url: ResourceVersions(subscription.acked_resources)
            for subscription in subscriptions
        },
        synced_version_by_type={
            subscription.type_url: snapshot.of(subscription.type_url).version
            for subscription in subscriptions
            if snapshot is not None and subscription.is_fully_acked(snapshot.of(subscription.type_url))
        },
        nacks_by_type={
            subscription.type_url: subscription.unresolved_nack
            for subscription in subscriptions
            if subscription.unresolved_nack is not None
        },
    )


def merge_statuses(statuses_oldest_first: Iterable[ClientStatus]) -> ClientStatus:
    """Merge the statuses of one client's streams. `statuses_oldest_first` must be ordered oldest first."""
    rest = iter(statuses_oldest_first)
    merged = next(rest, None) or ClientStatus(connected=False)
    for status in rest:
        merged = ClientStatus(
            connected=merged.connected or status.connected,
            acked_by_type={**merged.acked_by_type, **status.acked_by_type},
            synced_version_by_type={**merged.synced_version_by_type, **status.synced_version_by_type},
            nacks_by_type={**merged.nacks_by_type, **status.nacks_by_type},
            logs_handshakes=merged.logs_handshakes or status.logs_handshakes,
            bbr=status.bbr,
        )
    return merged


def redact(nack_message: str) -> str:
    """Remove keys, certificates and inline data from a NACK message, and shorten it if it is too long."""
    clean = _PEM.sub(_REDACTED, nack_message)
    clean = _INLINE.sub(rf'\1"{_REDACTED}"', clean)
    clean = _SCRIPT.sub(rf"\1\2{_REDACTED}", clean)
    clean = _BASE64.sub(_REDACTED, clean)
    # Keep both ends, because Envoy puts the reason after a quoted resource.
    half = MAX_MESSAGE_LENGTH // 2
    return clean if len(clean) <= MAX_MESSAGE_LENGTH else f"{clean[:half]}…{clean[1 - half :]}"
