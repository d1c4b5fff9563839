# SPDX-License-Identifier: Apache-2.0
"""Binds a service's policies to what its sidecar knows about a caller. Pure.

A sidecar evaluates every rule for a direct caller. A gateway has removed the token and hides the caller's
address. For its traffic, the sidecar checks the identity that the gateway verified, the method and the path.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from gtm.model.connection_access import denies_everyone
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    negate_condition,
    resolve_unknown_checks,
)
from gtm.model.sidecar import InboundPort
from gtm.model.workload_identity import (
    WorkloadTrust,
    names_gateway,
    needs_workload_identity,
    replace_identity_checks,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarTrustedIdentities:
    """The cluster's trust domain, its gateways' SPIFFE ID, its meshes' domains and the fleet's aliases."""

    trust_domain: str
    gateway_spiffe_id: str
    local_mesh_trust_domains: tuple[str, ...]
    fleet_trust: WorkloadTrust

    def bind_to_caller(self, identity_check: AttributeMatch) -> AttributeMatch:
        """Return a check that reads the recorded caller, whose ID is in a cluster's trust domain."""
        return replace(self.fleet_trust.with_aliases(identity_check), attribute=RequestAttribute.WORKLOAD)

    def bind_to_certificate(self, identity_check: AttributeMatch) -> AttributeMatch:
        """Return a check that reads a certificate, where a mesh's domain counts as the cluster's."""
        own_domain = self.trust_domain
        aliases = [
            own_domain,
            *(alias for alias, domains in self.fleet_trust.trust_domains_by_alias if own_domain in domains),
        ]
        local = WorkloadTrust(
            trust_domains_by_alias=tuple(
                (alias, (own_domain, *self.local_mesh_trust_domains)) for alias in aliases
            )
        )
        return local.with_aliases(identity_check)


def for_direct_requests(port: InboundPort, trust: SidecarTrustedIdentities) -> ServiceSecurity:
    """Return the policies for HTTP requests that did not pass through a gateway."""
    bound = replace_identity_checks(port.security, lambda check, _: trust.bind_to_caller(check))
    bound = _map_policies(bound, lambda condition, _: _without_forwarded_addresses(condition))
    anonymous = AccessPolicy(
        "PeerAuthentication STRICT", Not(AttributeMatch(RequestAttribute.WORKLOAD, "present"))
    )
    return bound if port.accepts_plaintext else replace(bound, deny=(anonymous, *bound.deny))


def for_gateway_requests(port: InboundPort, trust: SidecarTrustedIdentities) -> ServiceSecurity:
    """Return the policies for HTTP requests from the cluster's gateways."""
    return replace_identity_checks(
        _after_gateway(port.security, trust), lambda check, _: trust.bind_to_caller(check)
    )


def for_connections(port: InboundPort, trust: SidecarTrustedIdentities) -> ServiceSecurity:
    """Return the policies for mutual TLS connections. For gateways, identity checks fail closed."""
    direct = replace_identity_checks(port.security, lambda check, _: trust.bind_to_certificate(check))
    proxied = replace_identity_checks(
        _after_gateway(port.security, trust), lambda _, is_allow_policy: NEVER if is_allow_policy else ALWAYS
    )
    if denies_everyone(direct) and denies_everyone(proxied):
        return direct  # Conditions on the peer would hide that the port is closed.
    gateway = AttributeMatch(RequestAttribute.IDENTITY, "exact", trust.gateway_spiffe_id)

    def by_peer(
        gateway_policies: tuple[AccessPolicy, ...], other_peer_policies: tuple[AccessPolicy, ...]
    ) -> tuple[AccessPolicy, ...]:
        return tuple(
            AccessPolicy(policy.name, all_of_conditions([peer, policy.condition]))
            for peer, policies in ((gateway, gateway_policies), (Not(gateway), other_peer_policies))
            for policy in policies
        )

    allow = None if direct.allow is None else by_peer(proxied.allow or (), direct.allow)
    return replace(direct, deny=by_peer(proxied.deny, direct.deny), allow=allow)


def _after_gateway(security: ServiceSecurity, trust: SidecarTrustedIdentities) -> ServiceSecurity:
    """Resolve the checks that only the gateway could evaluate.

    They favour the caller if the gateway made the whole decision. Without enforcement, it may have admitted
    the caller by a rule on identities that it did not check, so they fail closed.
    """
    gateway_decided = trust.fleet_trust.enforce or not needs_workload_identity(security)

    def is_unknown(check: AttributeMatch) -> bool:
        if check.attribute is RequestAttribute.IDENTITY:
            return names_gateway(check)
        return check.attribute is not RequestAttribute.PATH and check.header_or_claim_path != (":method",)

    def resolve(condition: AccessCondition, is_allow_policy: bool) -> AccessCondition:
        return resolve_unknown_checks(
            condition, is_unknown, favor_overall_match=is_allow_policy == gateway_decided
        )

    return replace(_map_policies(security, resolve), jwt_issuers=(), audit=())


def _map_policies(
    security: ServiceSecurity,
    map_condition_given_is_allow: Callable[[AccessCondition, bool], AccessCondition],
) -> ServiceSecurity:
    """Change each policy's condition. The flag is true for ALLOW policies."""

    def map_all(policies: tuple[AccessPolicy, ...], *, is_allow: bool = False) -> tuple[AccessPolicy, ...]:
        return tuple(
            AccessPolicy(policy.name, map_condition_given_is_allow(policy.condition, is_allow))
            for policy in policies
        )

    allow = None if security.allow is None else map_all(security.allow, is_allow=True)
    return replace(security, deny=map_all(security.deny), allow=allow, audit=map_all(security.audit))


def _without_forwarded_addresses(condition: AccessCondition) -> AccessCondition:
    """Test the connection's address instead of X-Forwarded-For, which a direct caller can forge."""
    if isinstance(condition, AttributeMatch):
        forwarded = condition.attribute is RequestAttribute.CLIENT_ADDRESS
        return replace(condition, attribute=RequestAttribute.PEER_ADDRESS) if forwarded else condition
    if isinstance(condition, Not):
        return negate_condition(_without_forwarded_addresses(condition.condition))
    return replace(condition, conditions=tuple(map(_without_forwarded_addresses, condition.conditions)))
