# SPDX-License-Identifier: Apache-2.0
"""Builds the report of each public host's certificate, from the key pairs that the gateways are given.

Only this machine's clock decides that a certificate is late or has expired. The report has no field that
changes with time alone, apart from those two results, so it is rarely written.
"""

import asyncio
import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from gtm.model.certificate_report import (
    CertificateReport,
    CertificateStatus,
    HostCertificateState,
    bounded_report,
)
from gtm.model.errors import ConfigError
from gtm.model.expiry import CertificateDates
from gtm.runtime.waiting import until_tick_s
from gtm.xds.gateway.host_certificates import HostCertificate, PublicHost, covers, matches, public_hosts
from gtm.xds.resource import LISTENER, ROUTE, XdsSnapshot
from gtm.xds.resources.names import ListenerName
from gtm_agent.certificates.key_pairs import LeafCertificate, read_leaf
from gtm_agent.gateways.public_certs import PemKeyPair
from gtm_agent.settings import GatewaySettings

FIRST_CERTIFICATE_WAIT_S = 900.0
"""A new host's certificate is late after this time, which allows for three failed orders."""
_MAX_RENEWAL_WAIT_S = 6 * 3600.0
_RENEWAL_WAIT_DIVISOR = 24
"""A renewal is late once it has failed for this part of the certificate's lifetime."""
_POLL_S = 1.0
_WORST_FIRST = (
    CertificateStatus.MISSING,
    CertificateStatus.EXPIRED,
    CertificateStatus.NOT_CONFIGURED,
    CertificateStatus.VALID,
    CertificateStatus.EXTERNAL,
)

_Failure = tuple[str, CertificateStatus, float]
"""A host, the status of its certificate, and the expiry if it has one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AcmeOrderState:
    """The outcome of a host's last order. It is empty before the first order, and after a success."""

    error: str = ""
    next_attempt_s: float = 0.0


class ExpectedCertificate(NamedTuple):
    """An entry of `certificateRefs`. Empty values match every namespace and every host."""

    namespace: str
    hostname: str
    error: str


class _Listener(NamedTuple):
    """What a gateway's public listener offers to a host that has no certificate of its own."""

    default: LeafCertificate | None
    is_external: bool


class CertificateStatusTracker:
    """Keeps `report` current, and calls `on_change` when it differs.

    `get_certificates` returns None while the gateways' configuration waits for the certificates.
    """

    def __init__(
        self,
        gateways: Sequence[GatewaySettings],
        get_assignment: Callable[[], XdsSnapshot | None],
        get_certificates: Callable[[], tuple[HostCertificate, ...] | None],
        get_default_pair: Callable[[str], PemKeyPair | None],
        get_expected: Callable[[], tuple[ExpectedCertificate, ...]] | None = None,
        unix_time_s: Callable[[], float] = time.time,
    ) -> None:
        self._gateways = [gateway for gateway in gateways if gateway.public and not gateway.external]
        self._is_behind_proxy = all(gateway.public_trusted_hops for gateway in self._gateways)
        self._get_assignment = get_assignment
        self._get_certificates = get_certificates
        self._get_default_pair = get_default_pair
        self._get_expected = get_expected
        self._unix_time_s = unix_time_s
        self._orders: Mapping[str, AcmeOrderState] | None = None
        self._inputs: object = None
        self._current_from_s = self._current_until_s = 0.0
        self._failing_since_s: dict[_Failure, float] = {}
        self._is_known = False
        self._redirected: frozenset[str] | None = None
        self.states: Mapping[str, HostCertificateState] | None = None
        """Every host's state, without the report's limit. None until they are known."""
        self.report: CertificateReport | None = None
        """None if the gateways serve no TLS."""
        self.uses_lets_encrypt = False
        self.on_change: Callable[[], None] = lambda: None

    def set_acme_orders(self, orders: Mapping[str, AcmeOrderState]) -> None:
        """Name every host whose certificate the agent orders, including those that have one."""
        self._orders = dict(orders)
        self.refresh()

    def set_redirected(self, hosts: frozenset[str]) -> None:
        """Name the hosts that the report marks as redirected to HTTPS."""
        self._redirected = hosts
        self.refresh()

    def restore(self, stored: CertificateReport | None) -> None:
        """Keep the previous run's report until this run has one, and keep its late certificates late."""
        if not self._is_known:
            self.report = stored
        if stored and self._redirected is None:
            self._redirected = frozenset(host for host, state in stored.hosts.items() if state.is_redirected)
        for host, state in stored.hosts.items() if stored else ():
            if state.is_late:
                self._failing_since_s[host, state.status, state.until_s] = -math.inf
        self._inputs = None
        self.refresh()

    async def run(self) -> None:
        while True:
            self.refresh()
            await asyncio.sleep(until_tick_s(_POLL_S))

    def refresh(self) -> None:
        """Update the report. This is cheap if nothing has changed."""
        assignment, certificates = self._get_assignment(), self._get_certificates()
        if assignment is None or certificates is None:
            return
        listeners = tuple(dict.fromkeys(map(self._listener, self._gateways)))
        expected = self._get_expected() if self._get_expected else ()
        public = [assignment.of(kind).get(ListenerName.PUBLIC) for kind in (LISTENER, ROUTE)]
        inputs = public, certificates, listeners, expected, self._orders, self._redirected
        now_s = self._unix_time_s()
        if inputs == self._inputs and self._current_from_s <= now_s < self._current_until_s:
            return
        self._inputs, self._is_known = inputs, True
        self._current_from_s, self._current_until_s = now_s, math.inf
        has_host_certificates = bool(self._get_expected or certificates) or self._orders is not None
        listeners = tuple(each for each in listeners if has_host_certificates or each.default)
        hosts = public_hosts(certificates, assignment) if listeners else ()
        since_s, self._failing_since_s = self._failing_since_s, {}
        states = {
            host.name: self._with_lateness(host.name, *self._state(host, listeners, expected), since_s)
            for host in hosts
        }
        self.states = dict(states)
        for host in states.keys() & (self._redirected or ()):
            states[host] = replace(states[host], is_redirected=True)
        report = bounded_report(states) if listeners else None
        if report and self.uses_lets_encrypt:
            report = replace(report, uses_lets_encrypt=True)
        if report != self.report:
            self.report = report
            self.on_change()

    def _listener(self, gateway: GatewaySettings) -> _Listener:
        try:
            pair = self._get_default_pair(gateway.name)
        except ConfigError:
            pair = None
        is_external = bool(gateway.public_secret or gateway.public_trusted_hops)
        return _Listener(_leaf_of(pair[0]) if pair else None, is_external)

    def _state(
        self, host: PublicHost, listeners: Sequence[_Listener], expected: Sequence[ExpectedCertificate]
    ) -> tuple[HostCertificateState, CertificateDates | None]:
        """Return the host's state at the worst gateway, and the dates of its certificate there."""
        if host.is_passthrough:
            return HostCertificateState(status=CertificateStatus.EXTERNAL), None
        order = self._orders.get(host.name) if self._orders else None
        references = [
            each
            for each in expected
            if each.namespace in ("", host.owner) and matches(each.hostname or "*", host.name)
        ]
        own = _leaf_of(host.key_pair.chain) if host.key_pair else None
        status, leaf = min(
            (self._status(host.name, own, each, is_expected=bool(order or references)) for each in listeners),
            key=lambda found: (_WORST_FIRST.index(found[0]), found[1].dates.until_s if found[1] else 0),
        )
        dates = leaf.dates if leaf else None
        from_s, until_s = (dates.from_s, dates.until_s) if dates else (0.0, 0.0)
        is_by_wildcard = leaf is not None and host.name not in leaf.dns_names
        state = HostCertificateState(
            status=status, from_s=from_s, until_s=until_s, is_by_wildcard=is_by_wildcard
        )
        if order:
            state = replace(state, is_acme=True, error=order.error, next_attempt_s=order.next_attempt_s)
        elif state.is_lacking:
            state = replace(state, error=_error_of(references, host.name, is_missing=dates is None))
        if status is CertificateStatus.EXPIRED and self._is_behind_proxy and not order:
            # Clients see the proxy's certificate. Another incident reports the overdue Secret.
            return replace(state, status=CertificateStatus.EXTERNAL, error=""), None
        return state, dates

    def _status(
        self, host: str, own: LeafCertificate | None, listener: _Listener, *, is_expected: bool
    ) -> tuple[CertificateStatus, LeafCertificate | None]:
        if own is None and listener.is_external:
            return CertificateStatus.EXTERNAL, None
        leaf = own or listener.default
        if leaf is None or not covers(leaf.dns_names, host):
            return CertificateStatus.MISSING if is_expected else CertificateStatus.NOT_CONFIGURED, None
        has_expired = self._has_passed(leaf.dates.until_s)
        return CertificateStatus.EXPIRED if has_expired else CertificateStatus.VALID, leaf

    def _with_lateness(
        self,
        host: str,
        state: HostCertificateState,
        dates: CertificateDates | None,
        failing_since_s: Mapping[_Failure, float],
    ) -> HostCertificateState:
        is_late = dates is not None and self._has_passed(dates.until_s - dates.warning_s)
        if state.error if dates else state.status is not CertificateStatus.EXTERNAL:
            key = host, state.status, state.until_s
            since_s = self._failing_since_s[key] = failing_since_s.get(key, self._current_from_s)
            wait_s = FIRST_CERTIFICATE_WAIT_S
            if dates:
                wait_s = min((dates.until_s - dates.from_s) / _RENEWAL_WAIT_DIVISOR, _MAX_RENEWAL_WAIT_S)
            is_late = is_late or self._has_passed(since_s + wait_s)
        return replace(state, is_late=is_late)

    def _has_passed(self, at_s: float) -> bool:
        """Compare a time with the present, and schedule the next report for a time in the future."""
        if at_s > self._current_from_s:
            self._current_until_s = min(self._current_until_s, at_s)
        return at_s <= self._current_from_s


def _error_of(references: Sequence[ExpectedCertificate], host: str, *, is_missing: bool) -> str:
    if error := next((each.error for each in references if each.error), ""):
        return error
    if is_missing and any(each.hostname == host for each in references):
        return "the Secret of the Gateway's listener has a certificate for other names"
    return ""


_leaf_of = lru_cache(maxsize=1 << 12)(read_leaf)
