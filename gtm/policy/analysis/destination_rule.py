# SPDX-License-Identifier: Apache-2.0
"""Finds DestinationRule settings that gateways ignore or that weaken failover. Pure.

gtm.xds.resources.cluster.destination_rule translates the settings into Envoy configuration.
"""

from collections.abc import Iterator, Sequence

from gtm.model.document import DestinationRule, GlobalService
from gtm.model.document.istio.destination_rule import has_endpoint_policy, index_rules_by_host, rules_for
from gtm.model.document.istio.traffic_policy import (
    ConnectionPoolPart,
    EndpointPolicyPart,
    LoadBalancerPart,
    OutlierDetectionPart,
    SubsetPart,
)
from gtm.policy.finding import Finding, Severity, finding_on

MAX_CONNECT_TIMEOUT_S = 1.0
"""The highest connect timeout without a warning. A frozen gateway blocks new connections for that long."""
MIN_CONCURRENT_RETRIES = 10
"""The lowest `maxRetries` without a warning. Losing a cluster takes one retry per request in flight to it."""
MAX_PANIC_THRESHOLD = 10
"""The highest `minHealthPercent` without a warning. Below that threshold, unhealthy endpoints get traffic."""


def check_traffic_policies(
    rules: Sequence[DestinationRule],
    services: Sequence[GlobalService],
    *,
    has_workload_identity: bool = False,
) -> Iterator[Finding]:
    """Report DestinationRule settings that have no effect or have harmful side effects."""
    for rule, matched in index_rules_by_host(rules).subjects_by_item(services):
        for path, policy in rule.traffic_policies:
            for subpath, message, hint in _check_policy(policy):
                yield finding_on(Severity.WARNING, rule, f"{path}.{subpath}", message, hint)
            is_istio_mutual = policy.tls is not None and policy.tls.mode == "ISTIO_MUTUAL"
            if is_istio_mutual and matched and not has_workload_identity:
                message = "gateways trust no workload CA for this host, so they connect to it in plaintext"
                yield finding_on(
                    Severity.WARNING,
                    rule,
                    f"{path}.tls.mode",
                    message,
                    "add a WorkloadIdentity resource, or use MUTUAL",
                )
        yield from _check_ports(rule, matched)
        yield from _check_protocols(rule, matched)
        yield from _check_http2_keepalive(rule, matched)
    yield from _check_duplicate_host_rules(rules, services)
    yield from _check_overridden_subsets(rules, services)


def _check_policy(policy: EndpointPolicyPart) -> Iterator[tuple[str, str, str]]:
    yield from _check_load_balancer(policy.load_balancer)
    yield from _check_connection_pool(policy.connection_pool or ConnectionPoolPart())
    outlier = policy.outlier_detection
    tls = policy.tls
    if outlier is not None:
        max_percent = outlier.max_ejection_percent
        if max_percent is not None and max_percent < 100:
            message = (
                f"at most {max_percent} % of endpoints are ejected, so a cluster that fails entirely "
                "keeps some traffic"
            )
            yield "outlierDetection.maxEjectionPercent", message, "set it to 100, or remove it"
        if _lacks_5xx_threshold(outlier):
            message = "ejects no endpoint for 500 responses, whereas Istio ejects it after five"
            yield (
                "outlierDetection",
                message,
                "set consecutive5xxErrors: 5, or 0 to turn this off explicitly",
            )
        if (outlier.min_health_percent or 0) > MAX_PANIC_THRESHOLD:
            message = "below this threshold, unhealthy endpoints get as much traffic as healthy ones"
            yield "outlierDetection.minHealthPercent", message, "remove it; the default is 1"
    if tls is not None and tls.insecure_skip_verify:
        yield "tls.insecureSkipVerify", "endpoint certificates aren't verified, so any server is trusted", ""


def _lacks_5xx_threshold(outlier: OutlierDetectionPart) -> bool:
    """Return whether no threshold for 5xx responses is set, even if their status codes are listed."""
    if outlier.consecutive5xx_errors is not None or outlier.failure_percentage_threshold is not None:
        return False
    return outlier.gateway_errors is None or bool(outlier.outlier_detection_http_error_codes)


def _check_load_balancer(load_balancer: LoadBalancerPart) -> Iterator[tuple[str, str, str]]:
    if load_balancer.simple == "PASSTHROUGH":
        message = "a gateway has no original destination address, so it uses round robin"
        yield "loadBalancer.simple", message, "ROUND_ROBIN"
    if load_balancer.effective_warmup is not None and (
        load_balancer.consistent_hash is not None or load_balancer.simple == "RANDOM"
    ):
        field = "warmup" if load_balancer.warmup is not None else "warmupDurationSecs"
        yield f"loadBalancer.{field}", "only ROUND_ROBIN and LEAST_REQUEST support warmup", "remove it"


def _check_connection_pool(pool: ConnectionPoolPart) -> Iterator[tuple[str, str, str]]:
    timeout_s = pool.tcp.connect_timeout if pool.tcp is not None else None
    if timeout_s is not None and timeout_s > MAX_CONNECT_TIMEOUT_S:
        message = f"a frozen gateway blocks new connections for {timeout_s:g} s before another one is tried"
        yield "connectionPool.tcp.connectTimeout", message, f"use {MAX_CONNECT_TIMEOUT_S:g}s or less"
    retries = pool.http.max_retries if pool.http is not None else None
    if retries and retries < MIN_CONCURRENT_RETRIES:
        message = f"when endpoints fail, each gateway retries only {retries} requests at a time"
        yield "connectionPool.http.maxRetries", message, "remove it"


def _check_ports(rule: DestinationRule, matched_services: Sequence[GlobalService]) -> Iterator[Finding]:
    ports = {port.port for service in matched_services for port in service.spec.ports}
    if not ports:
        return
    for path, policy in rule.traffic_policies:
        for index, port_policy in enumerate(getattr(policy, "port_level_settings", None) or ()):
            if port_policy.port.number not in ports:
                message = (
                    f"has no effect, because the service only has port {', '.join(map(str, sorted(ports)))}"
                )
                yield finding_on(Severity.WARNING, rule, f"{path}.portLevelSettings[{index}].port", message)


def _check_protocols(rule: DestinationRule, matched_services: Sequence[GlobalService]) -> Iterator[Finding]:
    """Report HTTP settings on services without HTTP, and TLS origination on TLS or passthrough services."""
    for service in matched_services:
        protocol = service.spec.ports[0].protocol
        protocols = {port.protocol for port in service.spec.ports}
        for path, policy in rule.traffic_policies:
            tls = policy.tls
            pool = policy.connection_pool
            consistent_hash = policy.load_balancer.consistent_hash
            originates_tls = tls is not None and tls.mode in {"SIMPLE", "MUTUAL"}
            if originates_tls and protocols == {"TLS"}:
                message = f"{service.service} already uses TLS, so gateways don't originate TLS"
                hint = "use DISABLE, or protocol TCP"
                yield finding_on(Severity.WARNING, rule, f"{path}.tls.mode", message, hint)
            elif originates_tls and service.spec.passthrough:
                message = f"{service.service} loses passthrough, because gateways originate TLS"
                hint = "use DISABLE, or turn off passthrough"
                yield finding_on(Severity.WARNING, rule, f"{path}.tls.mode", message, hint)
            if service.has_requests:
                continue
            not_http = f"{service.service} uses protocol {protocol}, not HTTP"
            if pool is not None and pool.http is not None:
                hint = "use connectionPool.tcp"
                yield finding_on(Severity.WARNING, rule, f"{path}.connectionPool.http", not_http, hint)
            if consistent_hash is not None and not consistent_hash.use_source_ip:
                yield finding_on(
                    Severity.WARNING,
                    rule,
                    f"{path}.loadBalancer.consistentHash",
                    f"{not_http}, so the source IP is hashed",
                    "useSourceIp",
                )


def _check_http2_keepalive(
    rule: DestinationRule, matched_services: Sequence[GlobalService]
) -> Iterator[Finding]:
    """Report HTTP/2 keepalive settings that apply only to HTTP/1 ports."""
    for path, policy in rule.traffic_policies:
        http = policy.connection_pool.http if policy.connection_pool is not None else None
        if http is None or http.http2_keep_alive is None or http.h2_upgrade_policy == "UPGRADE":
            continue
        port_selector = getattr(policy, "port", None)
        ports = [
            (service.service, port.protocol)
            for service in matched_services
            for port in service.spec.ports
            if port.is_http and (port_selector is None or port_selector.number == port.port)
        ]
        if ports and not any(protocol in {"HTTP2", "GRPC"} for _, protocol in ports):
            message = f"has no effect, because {ports[0][0]} uses HTTP/1, which has no PING frames"
            hint = "set h2UpgradePolicy: UPGRADE if its endpoints support HTTP/2, or use tcp.tcpKeepalive"
            yield finding_on(
                Severity.WARNING, rule, f"{path}.connectionPool.http.http2KeepAlive", message, hint
            )


def _check_duplicate_host_rules(
    rules: Sequence[DestinationRule], services: Sequence[GlobalService]
) -> Iterator[Finding]:
    """Report rules whose traffic policy is overridden by another rule for every service."""
    rule_index = index_rules_by_host(filter(has_endpoint_policy, rules))
    winners = {
        service.service: candidates[0]
        for service in services
        if (candidates := rules_for(service, rule_index.of(service)))
    }
    for rule, matched in rule_index.subjects_by_item(services):
        service_keys = [service.service for service in matched]
        if service_keys and all(winners[key] is not rule for key in service_keys):
            winner = winners[service_keys[0]].key
            message = f"{winner} takes precedence for the same services, so only this rule's subsets are used"
            yield finding_on(Severity.WARNING, rule, "spec.trafficPolicy", message, "keep only one")


def _check_overridden_subsets(
    rules: Sequence[DestinationRule], services: Sequence[GlobalService]
) -> Iterator[Finding]:
    """Report subsets that a rule with higher precedence defines differently."""
    findings: dict[tuple[int, int], Finding] = {}
    with_subsets = index_rules_by_host(rule for rule in rules if rule.spec.subsets)
    for service in services:
        definitions: dict[str, tuple[DestinationRule, SubsetPart]] = {}
        for rule in rules_for(service, with_subsets.of(service)):
            for index, subset in enumerate(rule.spec.subsets or ()):
                winner, defined = definitions.setdefault(subset.name, (rule, subset))
                if defined != subset:
                    message = (
                        f"{winner.key} takes precedence for {service.service} and defines "
                        f"{subset.name} differently"
                    )
                    path = f"spec.subsets[{index}]"
                    finding = finding_on(Severity.WARNING, rule, path, message, "rename the subset")
                    findings.setdefault((id(rule), index), finding)
    yield from findings.values()
