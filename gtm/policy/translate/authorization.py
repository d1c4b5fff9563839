# SPDX-License-Identifier: Apache-2.0
"""Translates and checks AuthorizationPolicies and RequestAuthentications for each service. Pure.

gtm.xds.resources.http_filters.jwt_authn_rbac turns the result into Envoy RBAC and JWT configuration.
"""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from gtm.model.document import (
    AuthorizationPolicy,
    Cluster,
    Federation,
    GlobalService,
    PeerAuthentication,
    RequestAuthentication,
    SelectingDocument,
)
from gtm.model.document.index import Index, IndexKeys, Rank, Ranked
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.document.istio.security import (
    AccessRulePart,
    OperationPart,
    SelectorPart,
    SourcePart,
    TargetedSpec,
    TargetPart,
    TokenRulePart,
    WhenPart,
)
from gtm.model.document.reported_service import endpoint_groups_of
from gtm.model.endpoint_labels import UNKNOWN_GROUP, EndpointGroup, Label
from gtm.model.joint_security import joint_security
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AccessPolicy,
    AttributeMatch,
    JwtIssuer,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.index.gateway_sides import GATEWAY_KINDS, listener_for_labels
from gtm.policy.translate.authorization_matchers import (
    match_header,
    match_host,
    match_method,
    match_namespace,
    match_principal,
    match_request_principal,
    match_service_account,
    match_string,
    match_trust_domain,
)
from gtm.policy.translate.authorization_paths import PATH_HEADER, match_path_header, match_paths
from gtm.settings.validation_errors import suggest_name

_SPACE_DELIMITED_CLAIMS = frozenset({"permission", "scope"})
"""Claims with space-delimited values (RFC 8693, section 4.2, and an Istio convention)."""
SecurityPolicy = AuthorizationPolicy | RequestAuthentication
"""The kinds that also select endpoints by their own labels."""
IstioSecurityPolicy = AuthorizationPolicy | RequestAuthentication | PeerAuthentication
PortNumbers = frozenset[str]
"""The numbers by which a rule can name one port: the service's, and that of its endpoints."""


def security_of(
    service: GlobalService,
    policies: Iterable[AuthorizationPolicy],
    request_authentications: Iterable[RequestAuthentication],
) -> ServiceSecurity:
    """Return the authorization rules and JWT issuers of a service's first port, in the resources' order.

    A request must pass the policies of each group of endpoints, because it may reach any of them.
    """
    policies, request_authentications = tuple(policies), tuple(request_authentications)
    port = service.spec.ports[0].port
    securities = []
    for group in endpoint_groups_of(service) or (UNKNOWN_GROUP,):
        selects = partial(selects_group, service, group)
        issuers = [
            issuer for each in filter(selects, request_authentications) for issuer in jwt_issuers_of(each)
        ]
        securities.append(_build_security(port_numbers(port, group), filter(selects, policies), issuers))
    return joint_security(securities)


def port_numbers(service_port: int, group: EndpointGroup = UNKNOWN_GROUP) -> PortNumbers:
    return frozenset({str(service_port), str(dict(group.target_ports).get(service_port, service_port))})


def ingress_gateway_security(
    service: GlobalService,
    policies: Iterable[AuthorizationPolicy],
    request_authentications: Iterable[RequestAuthentication],
) -> ServiceSecurity:
    """Return the extra rules for the public listener, from policies that select Istio's ingress gateway."""
    issuers = [
        issuer
        for document in filter(selects_ingress_gateway, request_authentications)
        for issuer in jwt_issuers_of(document)
    ]
    return _build_security(
        port_numbers(service.spec.ports[0].port),
        [policy for policy in policies if selects_ingress_gateway(policy)],
        [replace(source, public_listener_only=True) for source in issuers],
    )


def _build_security(
    port: PortNumbers, policies: Iterable[AuthorizationPolicy], issuers: Iterable[JwtIssuer]
) -> ServiceSecurity:
    by_action: dict[str, list[AccessPolicy]] = {}
    for policy in policies:
        by_action.setdefault(policy.action, []).append(_access_policy(policy, port))
    allow = by_action.get("ALLOW")
    return ServiceSecurity(
        deny=tuple(by_action.get("DENY", ())),
        allow=tuple(allow) if allow is not None else None,
        audit=tuple(by_action.get("AUDIT", ())),
        jwt_issuers=tuple(issuers),
    )


def selects_ingress_gateway(document: SelectingDocument) -> bool:
    """Return whether a resource selects Istio's ingress gateway, which the public listener replaces."""
    spec = document.spec
    refs = _target_refs(spec) if isinstance(spec, TargetedSpec) else ()
    if refs:
        return any(ref.kind in GATEWAY_KINDS for ref in refs)
    return spec.selector is not None and listener_for_labels(spec.selector.match_labels) == "public"


def selects_service(service: GlobalService, document: SelectingDocument) -> bool:
    """Return whether a resource selects the service, or some of its endpoints."""
    return any(
        selects_group(service, group, document) for group in endpoint_groups_of(service) or (UNKNOWN_GROUP,)
    )


def selects_group(service: GlobalService, group: EndpointGroup, document: SelectingDocument) -> bool:
    """Return whether a resource selects these endpoints, by their own labels or through their service."""
    namespace = document.metadata.namespace
    if namespace not in {service.metadata.namespace, ROOT_NAMESPACE}:
        return False
    spec = document.spec
    refs = _target_refs(spec) if isinstance(spec, TargetedSpec) else ()
    if refs:
        return any(ref.name == service.metadata.name and ref.kind not in GATEWAY_KINDS for ref in refs)
    labels = service.labels
    selector = spec.selector or SelectorPart()
    if all(labels.get(key) == value for key, value in selector.match_labels.items()):
        return True
    return bool(group.labels and (wanted := endpoint_selector(document)) and wanted <= group.labels)


def endpoint_selector(document: SelectingDocument) -> frozenset[Label]:
    """Return the labels by which a resource selects endpoints, if it does."""
    if not isinstance(document, SecurityPolicy):
        return frozenset()
    spec = document.spec
    return frozenset(spec.selector.match_labels.items() if spec.selector and not _target_refs(spec) else ())


def by_target[SelectingDocumentT: SelectingDocument](
    documents: Ranked[SelectingDocumentT], index_keys: Mapping[Rank, list[IndexKeys]] | None = None
) -> Index[GlobalService, SelectingDocumentT]:
    """Index resources by the services that they select.

    `index_keys` can supply cached results of `selector_index_keys`.
    """
    return Index(
        documents,
        alternative_key_sets=index_keys or selector_index_keys,
        subject_keys=_service_index_keys,
        is_match=selects_service,
    )


def selector_index_keys(document: SelectingDocument) -> list[IndexKeys]:
    """Return a resource's alternative sets of index keys. A service must have every key in one set."""
    namespace = document.metadata.namespace
    spec = document.spec
    refs = _target_refs(spec) if isinstance(spec, TargetedSpec) else ()
    if refs:
        return [[(namespace, ref.name)] for ref in refs]
    labels = spec.selector.match_labels if spec.selector is not None else {}
    return [[(namespace, label) for label in labels.items()] or [(namespace, None)]]


def _service_index_keys(service: GlobalService) -> IndexKeys:
    endpoint_labels = (label for group in endpoint_groups_of(service) for label in group.labels)
    selector_terms = (None, service.metadata.name, *service.labels.items(), *endpoint_labels)
    return [
        (namespace, mark)
        for namespace in (service.metadata.namespace, ROOT_NAMESPACE)
        for mark in selector_terms
    ]


def _target_refs(spec: TargetedSpec) -> tuple[TargetPart, ...]:
    return (*([spec.target_ref] if spec.target_ref is not None else []), *spec.target_refs)


def jwt_issuers_of(document: RequestAuthentication) -> list[JwtIssuer]:
    """Return the JWT issuers of a RequestAuthentication."""
    prefix = f"{document.metadata.namespace}/{document.metadata.name}"
    return [_jwt_issuer(f"{prefix}/{index}", rule) for index, rule in enumerate(document.spec.jwt_rules)]


def _jwt_issuer(provider_name: str, rule: TokenRulePart) -> JwtIssuer:
    return JwtIssuer(
        provider_name=provider_name,
        issuer=rule.issuer,
        audiences=rule.audiences,
        jwks=rule.jwks or "",
        jwks_url=rule.jwks_uri or "",
        timeout_s=rule.timeout or 5.0,
        from_headers=tuple((header.name, header.prefix) for header in rule.from_headers),
        from_params=rule.from_params,
        from_cookies=rule.from_cookies,
        forward_token=rule.forward_original_token,
        payload_header=rule.output_payload_to_header or "",
        header_claim_pairs=tuple((mapping.header, mapping.claim) for mapping in rule.output_claim_to_headers),
        space_delimited_claims=tuple(sorted(_SPACE_DELIMITED_CLAIMS.union(rule.space_delimited_claims))),
        is_required=rule.presence == "REQUIRED",
    )


def _access_policy(policy: AuthorizationPolicy, port: PortNumbers) -> AccessPolicy:
    namespace = policy.metadata.namespace or ""
    when = any_of_conditions(_rule_condition(policy, rule, port) for rule in policy.spec.rules)
    return AccessPolicy(f"{namespace}/{policy.metadata.name}", when)


def _rule_condition(
    policy: AuthorizationPolicy, rule: AccessRulePart, service_port: PortNumbers
) -> AccessCondition:
    policy_namespace, admits = policy.metadata.namespace or "", policy.action == "ALLOW"
    sources = [_source_condition(entry.source, policy_namespace) for entry in rule.source]
    operations = [_operation_condition(entry.operation, service_port, admits=admits) for entry in rule.to]
    return all_of_conditions(
        [
            any_of_conditions(sources) if sources else ALWAYS,
            any_of_conditions(operations) if operations else ALWAYS,
            *(_when_condition(entry, policy_namespace, service_port, admits=admits) for entry in rule.when),
        ]
    )


RbacConditionBuilder = Callable[[str], AccessCondition]
_peer_address: RbacConditionBuilder = partial(AttributeMatch, RequestAttribute.PEER_ADDRESS, "exact")
_client_address: RbacConditionBuilder = partial(AttributeMatch, RequestAttribute.CLIENT_ADDRESS, "exact")


def _include_exclude(
    values: Sequence[str], not_values: Sequence[str], to_condition: RbacConditionBuilder
) -> Iterator[AccessCondition]:
    """Yield conditions that match one of `values` and none of `not_values`.

    An empty list adds no condition.
    """
    if values:
        yield any_of_conditions(to_condition(value) for value in values)
    if not_values:
        yield negate_condition(any_of_conditions(to_condition(value) for value in not_values))


def _source_condition(source: SourcePart, policy_namespace: str) -> AccessCondition:
    account = partial(match_service_account, policy_namespace)
    return all_of_conditions(
        [
            *_include_exclude(source.principals, source.not_principals, match_principal),
            *_include_exclude(
                source.request_principals, source.not_request_principals, match_request_principal
            ),
            *_include_exclude(source.namespaces, source.not_namespaces, match_namespace),
            *_include_exclude(source.service_accounts, source.not_service_accounts, account),
            *_include_exclude(source.trust_domains, source.not_trust_domains, match_trust_domain),
            *_include_exclude(source.ip_blocks, source.not_ip_blocks, _peer_address),
            *_include_exclude(source.remote_ip_blocks, source.not_remote_ip_blocks, _client_address),
        ]
    )


def _operation_condition(
    operation: OperationPart, service_port: PortNumbers, *, admits: bool
) -> AccessCondition:
    return all_of_conditions(
        [
            *_spelled_conditions(operation.hosts, operation.not_hosts, _any_value(match_host), admits=admits),
            *_include_exclude(
                operation.ports,
                operation.not_ports,
                lambda text: ALWAYS if text in service_port else NEVER,
            ),
            *_include_exclude(operation.methods, operation.not_methods, match_method),
            *_spelled_conditions(operation.paths, operation.not_paths, match_paths, admits=admits),
        ]
    )


def _spelled_conditions(
    values: Sequence[str], not_values: Sequence[str], match: Callable[..., AccessCondition], *, admits: bool
) -> Iterator[AccessCondition]:
    """Like `_include_exclude`, for text that clients spell. `not_values` have the opposite effect on them."""
    if values:
        yield match(values, admits=admits)
    if not_values:
        yield negate_condition(match(not_values, admits=not admits))


def _any_value(match: Callable[..., AccessCondition]) -> Callable[..., AccessCondition]:
    return lambda values, admits: any_of_conditions(match(value, admits=admits) for value in values)


def _when_condition(
    when: WhenPart, policy_namespace: str, service_port: PortNumbers, *, admits: bool
) -> AccessCondition:
    if when.key.startswith("request.headers["):
        name = when.key.removeprefix("request.headers[").removesuffix("]").lower()
        match = match_path_header if name == PATH_HEADER else _any_value(partial(match_header, name))
        return all_of_conditions(_spelled_conditions(when.values, when.not_values, match, admits=admits))
    return all_of_conditions(
        _include_exclude(
            when.values, when.not_values, _condition_builder(when.key, policy_namespace, service_port)
        )
    )


def _condition_builder(
    condition_key: str, policy_namespace: str, service_port: PortNumbers
) -> RbacConditionBuilder:
    subscripts = tuple(re.findall(r"\[([^][]+)\]", condition_key))
    builder_by_key: dict[str, RbacConditionBuilder] = {
        "source.ip": _peer_address,
        "remote.ip": _client_address,
        "source.namespace": match_namespace,
        "source.principal": match_principal,
        "source.serviceAccount": partial(match_service_account, policy_namespace),
        "source.trustDomain": match_trust_domain,
        "request.auth.principal": match_request_principal,
        "request.auth.audiences": lambda text: match_string(RequestAttribute.CLAIM, text, ("aud",)),
        "request.auth.presenter": lambda text: match_string(RequestAttribute.CLAIM, text, ("azp",)),
        "destination.port": lambda text: ALWAYS if text in service_port else NEVER,
        "request.auth.claims": lambda text: match_string(RequestAttribute.CLAIM, text, subscripts),
    }
    return builder_by_key[condition_key.partition("[")[0]]


def check_security_policies(
    services: Sequence[GlobalService],
    policies: Sequence[AuthorizationPolicy],
    request_authentications: Sequence[RequestAuthentication],
    clusters: Iterable[Cluster] = (),
    federations: Iterable[Federation] = (),
    trust_domain_aliases: Collection[str] = (),
) -> Iterator[Finding]:
    """Report security policies that can't be enforced, match no service, or deny all traffic.

    `trust_domain_aliases` come from the WorkloadIdentity resource, if there is one.
    """
    if not (policies or request_authentications):
        return
    own_domains = {cluster.spec.trust_domain for cluster in clusters if cluster.spec.trust_domain}
    federated_domains = {federation.spec.trust_domain for federation in federations} - own_domains
    documents: list[IstioSecurityPolicy] = [*policies, *request_authentications]
    policy_index = by_target(policies)
    jwt_index = by_target(request_authentications)
    service_namespaces = {service.service.namespace for service in services}
    for document, matched in by_target(documents).subjects_by_item(services):
        if not selects_ingress_gateway(document) and not matched:
            message = "matches no GlobalService, and no endpoint that gtm knows of"
            hint = "it applies as soon as a service or endpoint has these labels"
            yield finding_on(Severity.WARNING, document, "spec", message, hint)
        elif selects_ingress_gateway(document):
            yield from _check_gateway_policy_reach(document, service_namespaces)
    for policy, matched in policy_index.subjects_by_item(services):
        if policy.action == "ALLOW" and not policy.spec.rules:
            caveat = _deny_all_tcp_caveat(matched)
            message = f"has no rules, so it denies every request that no other policy allows{caveat}"
            hint = "add rules if this is unintended"
            yield finding_on(Severity.WARNING, policy, "spec.rules", message, hint)
        if not trust_domain_aliases or selects_ingress_gateway(policy):
            yield from _check_workload_identities(policy, federated_domains)
        if own_domains:
            yield from _check_trust_domains(policy, {*own_domains, *federated_domains, *trust_domain_aliases})
        for service in matched:
            yield from _check_unmatchable_rules(policy, service, jwt_index.of(service))
    for service in services:
        yield from _check_deny_all(service, policy_index.of(service))


def _deny_all_tcp_caveat(services: Iterable[GlobalService]) -> str:
    """Return the caveat to a deny-all warning for services with TCP or TLS ports."""
    if any(port.protocol in {"TCP", "TLS"} for service in services for port in service.spec.ports):
        return "; connections routed to other services or ports are checked only between clusters"
    return ""


def _check_gateway_policy_reach(
    document: IstioSecurityPolicy, service_namespaces: set[str]
) -> Iterator[Finding]:
    """Report a namespace's gateway policy that also affects others, since all share the public listener."""
    namespace = document.metadata.namespace or ""
    if namespace in service_namespaces and (affected := sorted(service_namespaces - {namespace})):
        message = (
            f"the public listener is shared, so this also applies to clients of {', '.join(affected[:5])}"
        )
        hint = f"if this is unintended, select services in {namespace} with selector or targetRefs"
        yield finding_on(Severity.WARNING, document, "spec", message, hint)


def _check_workload_identities(
    policy: AuthorizationPolicy, federated_domains: Collection[str]
) -> Iterator[Finding]:
    """Report rules on workload identities. Callers are gateways on ingress and anonymous elsewhere."""
    effect, negated_effect = {
        "ALLOW": ("allows no callers", "blocks no callers"),
        "DENY": ("blocks no callers", "exempts no callers"),
    }.get(policy.action, ("audits no callers", "exempts no callers"))
    hint = "add a WorkloadIdentity resource, or name <trust domain>/gtm/gateway/<cluster> or a JWT instead"
    for index, rule in enumerate(policy.spec.rules):
        for path, key, values, is_positive in _caller_fields(rule):
            workloads = [value for value in values if _is_workload(key, value)]
            if local := [
                value for value in workloads if _trust_domain_of(key, value) not in federated_domains
            ]:
                message = (
                    "east-west callers have their gateway's identity, which has no namespace, "
                    f"and clients have none: {local[0]} {effect if is_positive else negated_effect} except "
                    "those that a Federation lists"
                )
                yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}].{path}", message, hint)


def _check_trust_domains(
    policy: AuthorizationPolicy, known_trust_domains: Collection[str]
) -> Iterator[Finding]:
    """Report unknown trust domains. Workload identities are reported separately."""
    for index, rule in enumerate(policy.spec.rules):
        for path, key, values, _ in _caller_fields(rule):
            domains = [_trust_domain_of(key, value) for value in values if not _is_workload(key, value)]
            if unknown := [domain for domain in domains if domain and domain not in known_trust_domains]:
                message = f"no Cluster or Federation has trust domain {unknown[0]}, so no caller matches it"
                hint = suggest_name(unknown[0], sorted(known_trust_domains))
                yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}].{path}", message, hint)


def _trust_domain_of(condition_key: str, condition_value: str) -> str:
    """Return the trust domain that a value names, or '' if it names none or has a wildcard."""
    domain = condition_value.partition("/")[0]
    return domain if condition_key in {"source.principal", "source.trustDomain"} and "*" not in domain else ""


def _caller_fields(rule: AccessRulePart) -> Iterator[tuple[str, str, Sequence[str], bool]]:
    """Yield (path, `when` key, values, not negated) for each field that can name callers."""
    for number, source in enumerate(entry.source for entry in rule.source):
        path = f"from[{number}].source"
        yield f"{path}.namespaces", "source.namespace", source.namespaces, True
        yield f"{path}.notNamespaces", "source.namespace", source.not_namespaces, False
        yield f"{path}.principals", "source.principal", source.principals, True
        yield f"{path}.notPrincipals", "source.principal", source.not_principals, False
        yield f"{path}.serviceAccounts", "source.serviceAccount", source.service_accounts, True
        yield f"{path}.notServiceAccounts", "source.serviceAccount", source.not_service_accounts, False
        yield f"{path}.trustDomains", "source.trustDomain", source.trust_domains, True
        yield f"{path}.notTrustDomains", "source.trustDomain", source.not_trust_domains, False
    for number, when in enumerate(rule.when):
        yield f"when[{number}].values", when.key, when.values, True
        yield f"when[{number}].notValues", when.key, when.not_values, False


def _is_workload(condition_key: str, condition_value: str) -> bool:
    if condition_key == "source.principal":
        return "/ns/" in condition_value or "/sa/" in condition_value
    return condition_key in {"source.namespace", "source.serviceAccount"}


def _check_unmatchable_rules(
    policy: AuthorizationPolicy,
    service: GlobalService,
    request_authentications: Sequence[RequestAuthentication],
) -> Iterator[Finding]:
    verifies_jwt = any(document.spec.jwt_rules for document in request_authentications)
    for index, rule in enumerate(policy.spec.rules):
        ports = [port.port for port in service.spec.ports]
        if all(_rule_condition(policy, rule, port) == NEVER for port in _all_port_numbers(service)):
            message = f"never matches for {service.service}, which has port {', '.join(map(str, ports))}"
            yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}]", message)
        needs_jwt = any(entry.source.request_principals for entry in rule.source) or any(
            when.key.startswith("request.auth.") for when in rule.when
        )
        if needs_jwt and not verifies_jwt:
            message = f"no RequestAuthentication applies to {service.service}, so no JWT is verified"
            hint = "add a RequestAuthentication"
            yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}]", message, hint)


def _all_port_numbers(service: GlobalService) -> set[PortNumbers]:
    groups = endpoint_groups_of(service) or (UNKNOWN_GROUP,)
    return {port_numbers(port.port, group) for port in service.spec.ports for group in groups}


def _check_deny_all(service: GlobalService, policies: Sequence[AuthorizationPolicy]) -> Iterator[Finding]:
    """Report policies that have rules but together deny every request."""
    deny = [policy for policy in policies if policy.action == "DENY"]
    allow = [policy for policy in policies if policy.action == "ALLOW"]
    for policy in deny:
        if all(_access_policy(policy, port).condition == ALWAYS for port in _all_port_numbers(service)):
            message = f"denies every request to {service.service}{_deny_all_tcp_caveat([service])}"
            hint = "limit the rules to the requests to deny"
            yield finding_on(Severity.WARNING, policy, "spec.rules", message, hint)
    if allow and all(
        _access_policy(policy, port).condition == NEVER
        for policy in allow
        for port in _all_port_numbers(service)
    ):
        for policy in allow:
            if policy.spec.rules:
                message = f"denies every request to {service.service}, because no ALLOW rule can match"
                message += _deny_all_tcp_caveat([service])
                yield finding_on(Severity.WARNING, policy, "spec.rules", message, "add a rule that can match")
