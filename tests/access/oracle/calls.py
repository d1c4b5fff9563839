# SPDX-License-Identifier: Apache-2.0
"""The correct results of a call: where it enters, where it is routed, and whose policies it must pass."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import product

from tests.access.model import (
    CLAIM_HEADER,
    ISSUER,
    ISSUER_BY_USER,
    LISTED_RANGE,
    Application,
    Call,
    Configuration,
    Delivery,
    Destination,
    Expectation,
    Route,
    RouteRule,
)
from tests.access.oracle.endpoints import Target, targets
from tests.access.oracle.routes import followed_rule, is_published, services_of, split_of, splits
from tests.access.oracle.rules import (
    Facts,
    accepts_token,
    admits_request,
    decide,
    in_ranges,
    lists_account,
    names_addresses,
    names_identities,
)
from tests.access.oracle.spellings import has_dot_segment, is_ordinary_authority, normalize_path
from tests.access.oracle.truth import Truth, all_of

_PRIVATE_RANGES = ("127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")


def expect(configuration: Configuration, application: Application, call: Call, cluster: str) -> Expectation:
    """Return the correct results of a call while `cluster` serves every service."""
    facts = _enter(configuration, application, call, cluster)
    if facts is None:
        return Expectation(may_deny=True)
    path = sent_path = normalize_path(call.path)
    route, rule = followed_rule(application, call, path, is_external=facts.is_external)
    if rule is None:
        return Expectation(may_deny=True)
    if rule.rewrite:
        path = rule.rewrite + path.removeprefix(rule.prefix)

    is_tcp = call.port.protocol == "TCP"
    gateway_policies = configuration.gateway_policies if facts.is_external else ()
    gateway_jwt = configuration.gateway_jwt if facts.is_external else None
    gateway_issuers = {ISSUER} if gateway_jwt and not is_tcp else set()
    destinations = [each for each in rule.destinations if each.weight]
    # The manual does not promise that a host with a final dot, or with a port that is no number, has a route.
    is_routed = is_tcp or is_ordinary_authority(call.authority)
    expected = Expectation(may_deny=not is_routed, may_vary=len(destinations) > 1)
    for destination in destinations:
        required, possible = _guards(application, call, route, rule, destination)
        nearby = [*required, *possible, *targets(application, replace(destination, subset=""))]
        issuers = gateway_issuers.union(*(each.issuers for each in nearby))
        verdicts = [admits_request(gateway_policies, facts, sent_path, gateway_issuers, issuers)]
        verdicts.append(accepts_token(call.token, gateway_issuers, issuers))
        for target in dict.fromkeys([*required, *possible]):
            at_port = replace(facts, ports=target.ports)
            if is_tcp:
                verdict = _admits_connection(configuration, target, at_port, cluster)
            else:
                verdict = admits_request(target.policies, at_port, path, target.issuers, issuers)
                verdict = all_of([verdict, accepts_token(call.token, target.issuers, gateway_issuers)])
            verdicts.append(verdict if target in required else verdict or None)
        verdict = all_of([*verdicts, None if rule.rewrite and has_dot_segment(path) else True])
        expected.may_deny |= verdict is not True
        if facts.migrating or (is_tcp and configuration.identity == "migration"):
            expected.may_vary |= any(names_identities(each.policies) for each in nearby)
        if verdict is not False:
            arrival = Delivery(destination.service.key, destination.port, cluster, path)
            for target in targets(application, destination):
                if target.endpoint.cluster == cluster:
                    expected.deliveries.update(_deliveries(call, arrival, target, nearby, gateway_jwt))
    return expected


def _enter(configuration: Configuration, application: Application, call: Call, cluster: str) -> Facts | None:
    """Return what the first gateway knows about a call, or None if its listener does not serve the call."""
    is_tcp = call.port.protocol == "TCP"
    is_public = is_published(application, call.service, call.port.number)
    # All callers of a public TCP port count as external. A sidecar with a certificate uses another port.
    is_external = is_public and not call.account if is_tcp else call.listener == "public"
    if not is_external:
        has_entry = in_ranges(call.source, (*_PRIVATE_RANGES, LISTED_RANGE))
    elif call.host and any(route.unowned_host == call.host for route in application.routes):
        # A Gateway limits its routes to its own hosts. Only a public HTTPRoute comes with one.
        has_entry = not any(
            route.kind == "HTTPRoute" and "public" in route.gateways for route in application.routes
        )
    else:
        has_entry = is_public and (is_tcp or call.host == call.service.public_host)
    if not has_entry:
        return None
    trusts_proxy = call.listener == "public" and configuration.public_trusted_hops and call.forwarded_for
    migrating = configuration.identity == "migration" and not is_external
    return Facts(
        call,
        is_external,
        client_address=call.forwarded_for if trusts_proxy else call.source,
        ports=frozenset([call.port.number]),
        migrating=migrating,
        unchecked_identity=migrating and (is_tcp or call.cluster == cluster),
    )


def _guards(
    application: Application, call: Call, route: Route, rule: RouteRule, destination: Destination
) -> tuple[list[Target], list[Target]]:
    """Return the endpoints whose policies a call must pass, and those for which the manual leaves it open."""
    called = Destination(call.service, call.port.number)
    if call.port.protocol == "TCP":
        return [*targets(application, called), *targets(application, replace(destination, subset=""))], []
    required, possible = [destination], []
    split = split_of(route, rule)
    if split and len(services_of(split)) > 1:
        own = [each for each in split.destinations if each.service == call.service]
        if not own or route.unowned_host:
            required.append(split.destinations[0])
        # If the split names a subset of the called service, the policies of its other endpoints are open.
        if destination.service != call.service:
            required += [replace(called, subset=each.subset) for each in own] or [called]
        possible.append(called)
    elif destination.service != call.service:
        # A canary may keep its service's policies in the route's other rules.
        releases = [each for each in splits(route) if destination.service in services_of(each)]
        possible += [each.destinations[0] for each in releases]
        possible += [called] if releases else []
        canary = destination.service
        if (
            rule.needs_header
            and not canary.has_old_agents
            and not all(each.labels for each in canary.endpoints)
        ):
            required += [called, route.rules[-1].destinations[0]]
    return tuple(
        [found for each in some for found in targets(application, each)] for some in (required, possible)
    )


def _admits_connection(configuration: Configuration, target: Target, facts: Facts, cluster: str) -> Truth:
    call = facts.call
    verdict = decide(target.policies, facts)
    if call.account:
        return all_of([verdict, lists_account(target.policies, facts) or None])
    # A port whose policies name workloads may accept only sidecars, or only local callers in the migration.
    crosses_in_migration = configuration.identity == "migration" and call.cluster != cluster
    may_close = configuration.identity == "enforced" or crosses_in_migration
    if may_close and names_identities(target.policies, workloads_only=True):
        return all_of([verdict, None])
    # In the migration, the serving cluster also checks such policies, and sees only the gateway's address.
    if crosses_in_migration and names_identities(target.policies) and names_addresses(target.policies):
        return all_of([verdict, None])
    return verdict


def _deliveries(
    call: Call, arrival: Delivery, target: Target, nearby: list[Target], gateway_jwt: str | None
) -> Iterator[Delivery]:
    """Yield the forms in which an endpoint may receive an admitted call."""
    issuer = ISSUER_BY_USER.get(call.token)
    own = [each.forwarding for each in target.authentications if each.issuer == issuer]
    others = [each.forwarding for other in nearby for each in other.authentications]
    # If the ingress gateway and the service list the same issuer, the service's rule decides.
    deciding = own or [gateway_jwt]
    tokens = {"" if each == "false" else call.token for each in deciding}
    if "false" in others:
        tokens.add("")
    if not own and others:
        tokens.add(call.token)
    # Only a header that the endpoint's RequestAuthentication writes is protected.
    forgeries = [()] if target.authentications else [(), (CLAIM_HEADER,)]
    headers = tuple(sorted((name.lower(), value) for name, value in call.headers))
    for token, forged in product(tokens, forgeries):
        yield replace(
            arrival, token=token, version=target.endpoint.version, headers=headers, forgeries=forged
        )
