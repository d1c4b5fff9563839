# SPDX-License-Identifier: Apache-2.0
"""Translates Istio Mixer quota resources into rate limits. Pure.

A binding links services to a QuotaSpec, the QuotaSpec names instances, and a rule sends those to a handler
that sets the amounts. If a link is missing, nothing is limited, and gtm.policy.analysis.mixer_quota reports
it. Gateways replace Mixer: each counts separately and takes service attributes from the GlobalService.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from gtm.model.document import GlobalService
from gtm.model.document.index import Index, IndexKeys
from gtm.model.document.istio.mixer_quota import (
    ChargePart,
    MemQuota,
    MixerDocument,
    MixerHandler,
    MixerInstance,
    MixerQuota,
    MixerRule,
    QuotaOverridePart,
    QuotaPart,
    QuotaRulePart,
    QuotaSpec,
    QuotaSpecBinding,
    RedisQuota,
)
from gtm.model.document_base import DocumentBase
from gtm.model.rate_limit import ADDRESS, RateLimitRule
from gtm.model.syntax.mixer_expression import (
    AttributeComparison,
    MixerAttribute,
    MixerValueExpression,
    parse_mixer_condition,
    parse_mixer_value,
)
from gtm.model.traffic import HeaderOrQueryMatch, TextMatch
from gtm.policy.translate.virtual_service import translate_string_match

ROOT = "istio-system"
"""Rules in this namespace apply to all services. Other rules apply only to their own namespace."""
_MAX_CLIENT_KEYS = 4
"""The most headers that one limit can use to distinguish clients."""
_REQUEST_ATTRIBUTES = {
    "request.path": ":path",
    "request.url_path": ":path",
    "request.method": ":method",
    "request.host": ":authority",
    "request.scheme": ":scheme",
    "request.useragent": "user-agent",
    "request.referer": "referer",
    "source.ip": ADDRESS,
    "origin.ip": ADDRESS,
}


@dataclass(frozen=True, kw_only=True, eq=False)
class MixerResources:
    """All Mixer resources, with indexes for resolving their references."""

    bindings: Sequence[QuotaSpecBinding] = ()
    specs: Sequence[QuotaSpec] = ()
    instances: Sequence[MixerInstance | MixerQuota] = ()
    rules: Sequence[MixerRule] = ()
    handlers: Sequence[MixerHandler | MemQuota | RedisQuota] = ()

    @cached_property
    def bindings_by_service(self) -> Index[GlobalService, QuotaSpecBinding]:
        """Bindings, indexed by service."""
        return Index(
            self.bindings,
            alternative_key_sets=_bound_names,
            subject_keys=lambda service: ("*", service.metadata.name.partition(".")[0]),
            is_match=lambda service, binding: binds_service(binding, service),
        )

    @cached_property
    def specs_named(self) -> Index[Iterable[str], QuotaSpec]:
        return _by_name(self.specs)

    @cached_property
    def instances_named(self) -> Index[Iterable[str], MixerInstance | MixerQuota]:
        return _by_name(self.instances)

    @cached_property
    def handlers_named(self) -> Index[Iterable[str], MixerHandler | MemQuota | RedisQuota]:
        return _by_name(self.handlers)

    @cached_property
    def rules_by_instance(self) -> Index[Iterable[str], MixerRule]:
        """Rules, indexed by the names of their instances."""
        return _by_name(
            self.rules, lambda rule: [name for action in rule.spec.actions for name in action.instances]
        )


def _bound_names(binding: QuotaSpecBinding) -> list[IndexKeys]:
    names = [name for service in binding.spec.services for name in (service.name, service.service) if name]
    return [[name.partition(".")[0]] for name in names]


def _by_name[MixerDocumentT: MixerDocument](
    documents: Iterable[MixerDocumentT],
    get_lookup_names: Callable[[MixerDocumentT], list[str]] = lambda document: [document.metadata.name],
) -> Index[Iterable[str], MixerDocumentT]:
    """Index resources by the part of the name before the first dot. Callers check the kind and namespace."""
    return Index(
        documents,
        alternative_key_sets=lambda document: [
            [name.partition(".")[0]] for name in get_lookup_names(document)
        ],
        subject_keys=lambda texts: [text.partition(".")[0] for text in texts],
        is_match=lambda *_: True,
    )


@dataclass(frozen=True, slots=True)
class _ResolvedExpression:
    """A Mixer expression as a gateway evaluates it: a header name (or ADDRESS) and a fallback literal."""

    header_name: str | None
    fallback_literal: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _ResolvedQuota:
    """A quota that a service's requests are charged to, and the conditions for the charge."""

    limit_name_prefix: str
    bucket_group_prefix: str
    quota: QuotaPart
    dimensions: dict[str, _ResolvedExpression]
    cost_per_request: int
    matches: tuple[HeaderOrQueryMatch, ...]
    exemptions: tuple[tuple[HeaderOrQueryMatch, ...], ...] = field(default=())


def read_mixer(documents: Iterable[DocumentBase]) -> MixerResources:
    resources = list(documents)
    return MixerResources(
        bindings=[document for document in resources if isinstance(document, QuotaSpecBinding)],
        specs=[document for document in resources if isinstance(document, QuotaSpec)],
        instances=[document for document in resources if isinstance(document, MixerInstance | MixerQuota)],
        rules=[document for document in resources if isinstance(document, MixerRule)],
        handlers=[
            document for document in resources if isinstance(document, MixerHandler | MemQuota | RedisQuota)
        ],
    )


def quota_limits(service: GlobalService, mixer: MixerResources) -> tuple[RateLimitRule, ...]:
    return bound_limits(service, mixer.bindings_by_service.of(service), mixer)


def bound_limits(
    service: GlobalService, bindings: Iterable[QuotaSpecBinding], mixer: MixerResources
) -> tuple[RateLimitRule, ...]:
    limits: list[RateLimitRule] = []
    for binding in bindings:
        for spec in specs_of(binding, mixer):
            for number, rule in enumerate(spec.spec.rules):
                for charge in rule.quotas:
                    name = f"{spec.metadata.name}-{number}"
                    for resolved in _charges(name, rule, charge, service, mixer):
                        limits += _limits(resolved)
    return tuple({limit.name: limit for limit in limits}.values())


def binds_service(binding: QuotaSpecBinding, service: GlobalService) -> bool:
    key = service.service
    names = {key.name, f"{key.name}.{key.namespace}", f"{key.name}.{key.namespace}.svc.cluster.local"}
    for reference in binding.spec.services:
        if reference.service == "*":
            return True
        namespace = reference.namespace or binding.metadata.namespace
        if (reference.name == key.name and namespace == key.namespace) or reference.service in names - {
            key.name
        }:
            return True
    return False


def specs_of(binding: QuotaSpecBinding, mixer: MixerResources) -> Iterator[QuotaSpec]:
    """Yield the existing QuotaSpecs that a binding names."""
    spec_keys = {
        (reference.name, reference.namespace or binding.metadata.namespace)
        for reference in binding.spec.quota_specs
    }
    yield from (
        spec
        for spec in mixer.specs_named.of(name for name, _ in spec_keys)
        if spec.name_and_namespace in spec_keys
    )


def refers_to(dotted_mixer_name: str, default_namespace: str, name_and_namespace: tuple[str, str]) -> bool:
    """Return whether `name`, `name.kind` or `name.kind.namespace`, read in `default_namespace`, refers to
    `name_and_namespace`.
    """
    name, _, rest = dotted_mixer_name.partition(".")
    return (name, rest.partition(".")[2] or default_namespace) == name_and_namespace


def instance_handlers(
    instance: MixerInstance | MixerQuota, mixer: MixerResources
) -> Iterator[tuple[MixerRule, MixerHandler | MemQuota | RedisQuota]]:
    """Yield (rule, handler) for each rule that sends an instance to a handler."""
    for rule in mixer.rules_by_instance.of([instance.metadata.name]):
        namespace = rule.metadata.namespace or ""
        for action in rule.spec.actions:
            if any(refers_to(name, namespace, instance.name_and_namespace) for name in action.instances):
                yield from (
                    (rule, handler)
                    for handler in mixer.handlers_named.of([action.handler])
                    if refers_to(action.handler, namespace, handler.name_and_namespace)
                )


def handler_quotas(handler: MixerHandler | MemQuota | RedisQuota) -> tuple[QuotaPart, ...]:
    return handler.spec.params.quotas if isinstance(handler, MixerHandler) else handler.spec.quotas


def dimensions(instance: MixerInstance | MixerQuota) -> dict[str, str]:
    if isinstance(instance, MixerInstance):
        return instance.spec.params.dimensions
    return instance.spec.dimensions


def _charges(
    name_prefix: str, rule: QuotaRulePart, charge: ChargePart, service: GlobalService, mixer: MixerResources
) -> Iterator[_ResolvedQuota]:
    clauses = tuple(
        _match_or_constant(
            _resolve_value((_attribute(attribute),), service), translate_string_match(text), should_match=True
        )
        for match in rule.match
        for attribute, text in match.clause.items()
    )
    for instance in mixer.instances_named.of([charge.quota]):
        if charge.quota.partition(".")[0] != instance.metadata.name:
            continue
        for mixer_rule, handler in instance_handlers(instance, mixer):
            if mixer_rule.metadata.namespace not in {ROOT, service.metadata.namespace}:
                continue
            conditions = [
                _evaluate(comparison, service) for comparison in parse_mixer_condition(mixer_rule.spec.match)
            ]
            if False in conditions or False in clauses:
                continue
            namespace = handler.metadata.namespace or ""
            quota = next(
                (
                    quota
                    for quota in handler_quotas(handler)
                    if refers_to(quota.name, namespace, instance.name_and_namespace)
                ),
                None,
            )
            if quota is not None:
                yield _ResolvedQuota(
                    limit_name_prefix=f"{name_prefix}-{instance.metadata.name}-{mixer_rule.metadata.name}",
                    bucket_group_prefix=f"{mixer_rule.key} {handler.key} {instance.key}",
                    quota=quota,
                    dimensions={
                        key: _resolve_value(parse_mixer_value(text), service)
                        for key, text in dimensions(instance).items()
                    },
                    cost_per_request=charge.charge,
                    matches=tuple(
                        check for check in (*clauses, *conditions) if isinstance(check, HeaderOrQueryMatch)
                    ),
                )


def _limits(charge: _ResolvedQuota) -> Iterator[RateLimitRule]:
    """Yield one limit for each override that can match, and one for all other requests."""
    headers = [
        dimension.header_name for dimension in charge.dimensions.values() if dimension.header_name is not None
    ]
    client_keys = tuple(dict.fromkeys(headers))[:_MAX_CLIENT_KEYS]
    exemptions: list[tuple[HeaderOrQueryMatch, ...]] = []
    quotas: list[QuotaPart | QuotaOverridePart] = [*charge.quota.overrides, charge.quota]
    for number, quota in enumerate(quotas):
        checks = _override_checks(quota, charge)
        if False in checks:
            continue
        matches = tuple(check for check in checks if isinstance(check, HeaderOrQueryMatch))
        window = quota.valid_duration or charge.quota.valid_duration
        yield RateLimitRule(
            name=f"{charge.limit_name_prefix}-{number}",
            requests_per_window=quota.max_amount,
            window_s=window,
            burst=quota.max_amount,
            cost=charge.cost_per_request,
            bucket_group=f"{charge.bucket_group_prefix} {number}",
            matches=(*charge.matches, *matches),
            exemptions=tuple(exemptions),
            bucket_key_headers=client_keys,
        )
        if not matches:
            return
        exemptions.append(matches)


def _override_checks(
    quota: QuotaPart | QuotaOverridePart, charge: _ResolvedQuota
) -> list[HeaderOrQueryMatch | bool]:
    if isinstance(quota, QuotaPart):
        return []
    return [
        _match_or_constant(charge.dimensions[name], TextMatch("exact", value), should_match=True)
        if name in charge.dimensions
        else False
        for name, value in quota.dimensions.items()
    ]


def _evaluate(comparison: AttributeComparison, service: GlobalService) -> HeaderOrQueryMatch | bool:
    return _match_or_constant(
        _resolve_value(comparison.value, service), comparison.text_match, should_match=comparison.should_match
    )


def _match_or_constant(
    resolved: _ResolvedExpression, text_match: TextMatch, *, should_match: bool
) -> HeaderOrQueryMatch | bool:
    """Return a header match, or a constant if the result doesn't depend on the request."""
    if resolved.header_name is None:
        return (
            resolved.fallback_literal is not None and _matches_text(resolved.fallback_literal, text_match)
        ) is should_match
    if resolved.header_name == ADDRESS:
        return not should_match  # The address is in no header, so it cannot be compared.
    if (
        text_match.kind == "exact"
        and resolved.fallback_literal is not None
        and text_match.value == resolved.fallback_literal
    ):
        # The fallback literal matches when the header is missing.
        return HeaderOrQueryMatch(resolved.header_name, TextMatch("present"), invert=should_match)
    return HeaderOrQueryMatch(resolved.header_name, text_match, invert=not should_match)


def _matches_text(literal: str, text_match: TextMatch) -> bool:
    if text_match.kind == "prefix":
        return literal.startswith(text_match.value)
    if text_match.kind == "regex":
        return re.fullmatch(text_match.value, literal) is not None
    return text_match.kind == "present" or literal == text_match.value


def _attribute(text: str) -> MixerAttribute:
    attribute = parse_mixer_value(text)[0]
    assert isinstance(attribute, MixerAttribute)
    return attribute


def _resolve_value(value: MixerValueExpression, service: GlobalService) -> _ResolvedExpression:
    """Return the first alternative that a gateway can evaluate, and the literal that follows it."""
    header = None
    for alternative in value:
        if isinstance(alternative, str):
            return _ResolvedExpression(header, alternative)
        text = _service_attribute(alternative, service)
        if text is not None:
            return _ResolvedExpression(header, text)
        if header is None:
            header = (
                alternative.map_key
                if alternative.name == "request.headers"
                else _REQUEST_ATTRIBUTES.get(alternative.name)
            )
    return _ResolvedExpression(header, None)


def is_supported_attribute(attribute: MixerAttribute) -> bool:
    """Return whether gateways can evaluate an attribute."""
    supported = {"request.headers", "destination.labels", *_REQUEST_ATTRIBUTES, *_SERVICE_ATTRIBUTES}
    return attribute.name in supported


_SERVICE_ATTRIBUTES = (
    *("destination.service", "destination.service.host", "destination.service.name"),
    *("destination.service.namespace", "destination.namespace", "context.protocol"),
)


def _service_attribute(attribute: MixerAttribute, service: GlobalService) -> str | None:
    key = service.service
    if attribute.name == "destination.labels":
        return service.labels.get(attribute.map_key)
    host = f"{key.name}.{key.namespace}.svc.cluster.local"
    values = (host, host, key.name, key.namespace, key.namespace, "http")
    return dict(zip(_SERVICE_ATTRIBUTES, values, strict=True)).get(attribute.name)
