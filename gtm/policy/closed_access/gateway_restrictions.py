# SPDX-License-Identifier: Apache-2.0
"""Finds the hosts and ports that a Gateway's restrictions close. Pure."""

from collections.abc import Iterator

from gtm.model.document import Gateway
from gtm.model.document.gateway_restrictions import ClientRestriction
from gtm.model.ids import ServiceKey
from gtm.model.public_https import PublicHttps
from gtm.policy.analysis.all_routes import translate_all_routes
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.index.hosts import ANY_HOST
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.restricted_hosts import HostRestriction, listeners_if_restricted

_LACKS_HTTPS = "the public listeners of {} have no certificate for it and trust no proxy, so"
_MAY_LACK_HTTPS = (
    "the agents of {} are too old to report whether their public listeners have a certificate or trust "
    "a proxy; without either,"
)


def find_restricted_hosts(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Report the hosts and ports that close to all clients, because gateways cannot enforce a field."""
    if not listeners_if_restricted(resources.gateways):
        return
    routes = translate_all_routes(resources)
    for key, by_host in sorted(routes.restricted_hosts.items()):
        for host, found in by_host.items():
            if found.restriction is ClientRestriction.DENY_ALL:
                yield _unenforceable(resources, key, found, f"every request for {host} gets a 403")
    for (key, port), by_name in sorted(routes.closed_ports.items()):
        for name, found in by_name.items():
            target = f"connection to {key}:{port}" if name == ANY_HOST else f"public connection to {name}"
            yield _unenforceable(resources, key, found, f"they close every {target}")


def _unenforceable(
    resources: DocumentSet, key: ServiceKey, found: HostRestriction, effect: str
) -> ClosedAccess:
    if found.field_path.endswith("]"):
        reason, change = "gateways terminate no TLS on a TCP port", "use the protocol TCP"
    else:
        reason = "gateways can't enforce it"
        change = (
            "write SIMPLE, or PASSTHROUGH for a TLS route,"
            if found.field_path.endswith(".mode")
            else "remove it"
        )
    return ClosedAccess(
        cause="gateway-restriction",
        resource=_gateway(resources, found),
        field_path=found.field_path,
        message=f"{reason}, so {effect}",
        fix=f"{change} to admit all clients; an AuthorizationPolicy can limit them",
        services=(key,),
    )


def find_https_only_hosts(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """Report the hosts that require HTTPS, in the clusters whose public listener may never see it."""
    listeners = resources.gateway_use.listeners_without_https
    if not (listeners and listeners_if_restricted(resources.gateways)):
        return
    for key, by_host in sorted(translate_all_routes(resources).restricted_hosts.items()):
        for host, found in by_host.items():
            if found.restriction is not ClientRestriction.DENY_ALL:
                yield from _https_only(resources, key, host, found)


def _https_only(
    resources: DocumentSet, key: ServiceKey, host: str, found: HostRestriction
) -> Iterator[ClosedAccess]:
    gateway, listeners = _gateway(resources, found), resources.gateway_use.listeners_without_https
    is_redirect = found.restriction is ClientRestriction.REDIRECT_PLAINTEXT
    effect = "is redirected to HTTPS, in a loop behind a proxy" if is_redirect else "gets a 403"
    # Agents read the certificates of Gateway API's listeners, but not those of Istio's servers.
    plaintext = {PublicHttps.NEVER, *([PublicHttps.OWN_CERTIFICATE] if gateway.spec.servers else [])}
    for states, evidence in ((plaintext, _LACKS_HTTPS), ({PublicHttps.UNKNOWN}, _MAY_LACK_HTTPS)):
        if clusters := tuple(sorted({cluster for cluster, https in listeners if https in states})):
            reason = evidence.format(", ".join(clusters))
            yield ClosedAccess(
                cause="https-redirect" if is_redirect else "https-only",
                resource=gateway,
                field_path=found.field_path,
                message=f"{host} requires HTTPS, and {reason} every request {effect}",
                fix="give those gateways a certificate, set public_trusted_hops behind a load balancer "
                "that terminates TLS and sets X-Forwarded-Proto, or use an HTTP listener without a redirect",
                services=(key,),
                clusters=clusters,
            )


def _gateway(resources: DocumentSet, found: HostRestriction) -> Gateway:
    return next(
        each for each in resources.gateways if f"{each.key.namespace}/{each.key.name}" == found.gateway_name
    )
