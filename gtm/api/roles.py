# SPDX-License-Identifier: Apache-2.0
"""Callers, their roles, and the role that each kind of resource requires. Pure.

`gtm.api.auth.middleware` authenticates callers, and `gtm.api.adapter` checks each route's role.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import StrEnum

from gtm.model.ids import DocumentKey, ServiceName

TRUST_KINDS = frozenset(
    {
        "Cluster",
        "Witness",
        "Federation",
        "WorkloadIdentity",
        "EnvoyFilter",
        "WasmPlugin",
        "AuthorizationPolicy",
        "PeerAuthentication",
        "RequestAuthentication",
        "TelemetryProviders",
        "ServiceEntry",
    }
)
"""The kinds that only admins can change. They control fleet membership, trust, authorization, the files that
gateways write and the external hosts that they connect to.
"""


class Role(StrEnum):
    """A caller's permissions. Each role includes the roles before it."""

    VIEWER = "viewer"
    """Can read everything and run forecasts and dry runs."""
    OPERATOR = "operator"
    """Can move traffic within the safety checks: overrides, service and DNS resources, and publications."""
    ADMIN = "admin"
    """Can change trust resources, confirm pending deletions and override safety checks with a reason."""

    def includes(self, other: Role) -> bool:
        """Return whether this role has every permission of `other`."""
        order = list(Role)
        return order.index(self) >= order.index(other)


class AuthMethod(StrEnum):
    """How a caller authenticated."""

    CERTIFICATE = "certificate"
    BEARER = "token"
    OIDC = "oidc"
    BREAK_GLASS = "break-glass"
    """The operator authenticated directly to etcd, without a manager."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Caller:
    """An authenticated caller. `name` appears in the audit log and as an override's `owner`."""

    name: str
    role: Role
    auth_method: AuthMethod
    namespaces: tuple[str, ...] | None = None
    """The only namespaces whose traffic the caller may move. None means that the role has no such limit."""

    def __str__(self) -> str:
        return f"{self.name} ({self.role.value}, by {self.auth_method.value})"


def role_error(caller: Caller, required_role: Role, action_description: str) -> str:
    """Return why `caller` may not do `action_description`, naming the required role, or "" if it may."""
    if caller.role.includes(required_role):
        return ""
    problem = "has read-only access" if caller.role is Role.VIEWER else "may not do that"
    return f"{caller} {problem}: {action_description} needs the role {required_role.value}"


def namespace_error(caller: Caller, services: Collection[ServiceName] | None) -> str:
    """Return why the caller's namespaces do not allow a change to `services`, or "" if they do.

    None, or an empty name, means a change that can affect any namespace.
    """
    if caller.namespaces is None:
        return ""
    limit = f"{caller} may only move the traffic of services in {', '.join(caller.namespaces)}"
    if services is None or not all(services):
        return f"{limit}, and this change is not limited to them; use --service if the command has it"
    for service in services:
        if service.rpartition("/")[0] not in caller.namespaces:
            return f"{limit}, not of {service[:130]!r}"
    return ""


def role_for_documents(document_keys: Iterable[DocumentKey]) -> tuple[Role, str]:
    """Return the role required to change these resources, and the operation's name for error messages."""
    kinds = sorted({key.kind for key in document_keys} & TRUST_KINDS)
    if kinds:
        return Role.ADMIN, f"changing resources of kind {', '.join(kinds)}"
    return Role.OPERATOR, "changing resources"
