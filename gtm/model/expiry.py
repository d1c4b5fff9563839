# SPDX-License-Identifier: Apache-2.0
"""Decides when a certificate's renewal is overdue, and words the problem and its fix."""

from datetime import UTC, datetime
from enum import StrEnum
from typing import Self

import msgspec

from gtm.model.ids import ClusterName, UnixTime

RENEW_ADVICE = (
    "renew it with `sudo gtm ca renew` on its machine, or `gtm fleet apply` for a Kubernetes fleet and its "
    "tie-breaker, or check cert-manager or SPIRE (docs/operations/certificates.md#when-renewal-fails)"
)
CLOCK_ADVICE = f"check the clocks; if they are right, {RENEW_ADVICE}"
_ROOT_ADVICE = (
    "start or finish a root rotation: `gtm ca rotate CA_DIR --root` on VMs, or see "
    "docs/operations/certificates.md"
)
_DAY_S = 86400
WARNING_DIVISOR = 6
"""gtm, SPIRE and cert-manager renew with at least a third of the lifetime left, by default."""
_MAX_WARNING_S = 14 * _DAY_S
"""Long-lived certificates are often renewed a fixed 15 or 30 days before they expire."""
_URGENT_DIVISOR = 5


class CertificateUse(StrEnum):
    IDENTITY = "identity"
    """Mutual TLS between gtm's processes and etcd."""
    SIDECAR_CA = "sidecar-ca"
    PUBLIC = "public"
    """A server certificate that the operator supplies, for clients outside gtm."""


_ADVICE_BY_USE = {
    CertificateUse.SIDECAR_CA: (
        "rotate the CA in the agent's `sidecars.ca`: `gtm fleet rotate-ca` if the installer created it, "
        "`gtm ca rotate CA_DIR --root` for a directory from `gtm ca init`, or renew it at your own issuer"
    ),
    CertificateUse.PUBLIC: "get a new certificate from its issuer, and replace the file",
}


class CertificateDates(msgspec.Struct, frozen=True, kw_only=True):
    """The validity period of a certificate in use."""

    name: str
    """The certificate's holder, or the trust domain of a root."""
    from_s: UnixTime
    until_s: UnixTime
    warning_s: float
    """How long before the expiry its renewal is overdue."""
    is_root: bool = False
    use: CertificateUse = CertificateUse.IDENTITY

    @classmethod
    def of_leaf(cls, name: str, from_s: float, until_s: float) -> Self:
        warning_s = min((until_s - from_s) / WARNING_DIVISOR, _MAX_WARNING_S)
        return cls(name=name, from_s=from_s, until_s=until_s, warning_s=warning_s)

    @classmethod
    def of_root(
        cls, name: str, from_s: float, until_s: float, *, leaf_lifetime_s: float, has_successor: bool
    ) -> Self:
        """A rotation takes two leaf lifetimes. SPIRE uses a root into the last sixth of its lifetime."""
        warning_s = min((until_s - from_s) / WARNING_DIVISOR, max(30 * _DAY_S, 3 * leaf_lifetime_s))
        if has_successor:
            warning_s = min(warning_s, _MAX_WARNING_S) / _URGENT_DIVISOR
        return cls(name=name, from_s=from_s, until_s=until_s, warning_s=warning_s, is_root=True)

    def is_valid(self, now_s: float) -> bool:
        return self.from_s <= now_s <= self.until_s

    def needs_attention(self, now_s: float) -> bool:
        return not self.from_s <= now_s <= self.until_s - self.warning_s

    def is_urgent(self, now_s: float) -> bool:
        return not self.from_s <= now_s <= self.until_s - self.warning_s / _URGENT_DIVISOR

    def problem(self, now_s: float) -> str:
        subject = f"the {'root ' if self.is_root else ''}certificate of {self.name}"
        if now_s < self.from_s:
            return f"{subject} is valid only from {format_date(self.from_s)}"
        if now_s > self.until_s:
            return f"{subject} expired at {format_date(self.until_s)}"
        return f"{subject} expires at {format_date(self.until_s)} and has not been renewed"

    def fix(self, now_s: float) -> str:
        if advice := _ADVICE_BY_USE.get(self.use):
            return f"check the clocks; if they are right, {advice}" if now_s < self.from_s else advice
        if now_s < self.from_s:
            return CLOCK_ADVICE
        return _ROOT_ADVICE if self.is_root else RENEW_ADVICE

    def message(self, now_s: float) -> str:
        return f"{self.problem(now_s)}; {self.fix(now_s)}"


def format_date(unix_s: float) -> str:
    try:
        return f"{datetime.fromtimestamp(unix_s, UTC):%Y-%m-%d %H:%M} UTC"
    except OverflowError, OSError, ValueError:
        return "an invalid date"


class RootOutlook(msgspec.Struct, frozen=True, kw_only=True):
    """How long the clusters trust each other without etcd, through which new roots travel."""

    cluster: ClusterName
    """The cluster that needs a new root first."""
    survives_s: float
    """The seconds until it may sign with a root that its peers do not have."""
