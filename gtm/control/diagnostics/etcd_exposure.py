# SPDX-License-Identifier: Apache-2.0
"""What `gtm doctor` says about an etcd that gives its clients too much access."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from gtm.identity.spiffe_id import ETCD_MEMBER_NAME
from gtm.incidents.etcd_auth import AUTH_DISABLED, AUTH_DISABLED_FIX
from gtm.model.problem import Problem

_PEER_PORT_FIX = (
    "run `gtm fleet apply` if it issued the members' certificates. "
    "Otherwise, first give all members certificates with the "
    f"DNS name {ETCD_MEMBER_NAME}. Then restart one member at a time with --peer-client-cert-auth "
    f"--peer-cert-allowed-hostname={ETCD_MEMBER_NAME}, or with the Helm value "
    f"etcd.member.peerName={ETCD_MEMBER_NAME} (docs/operations/security.md)"
)


@dataclass(frozen=True, slots=True)
class EtcdExposure:
    """The results of the checks in `gtm.store.etcd.exposure`."""

    is_auth_disabled: bool
    members_with_open_peer_port: Sequence[str]
    required_peer_name: str = ""
    """The DNS name that this site's member requires of its peers, if the Helm chart has reported it."""

    def risks(self) -> Iterator[Problem]:
        if self.is_auth_disabled:
            yield Problem(AUTH_DISABLED.summary, AUTH_DISABLED_FIX)
        if self.required_peer_name == "localhost":
            yield Problem(
                "etcd's peer port at this site admits every certificate of its CA with the name localhost",
                (
                    f"upgrade the chart at all sites, which adds the name {ETCD_MEMBER_NAME}. Then set the "
                    f"Helm value etcd.member.peerName={ETCD_MEMBER_NAME} at one site at a time"
                ),
            )
        if members := ", ".join(self.members_with_open_peer_port):
            yield Problem(
                f"etcd's peer port admits clients at {members}, so they can bypass their roles",
                _PEER_PORT_FIX,
            )
