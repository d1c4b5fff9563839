# SPDX-License-Identifier: Apache-2.0
"""Reports deprecated Mixer resources, their replacements, and the parts that have no effect. Pure.

gtm.policy.translate.mixer_quota translates the resources.
"""

from collections.abc import Iterator, Sequence

from gtm.model.document import GlobalService
from gtm.model.document.istio.mixer_quota import (
    MemQuota,
    MixerHandler,
    MixerInstance,
    MixerQuota,
    MixerRule,
    QuotaSpec,
    QuotaSpecBinding,
    RedisQuota,
)
from gtm.model.rate_limit import ADDRESS, RateLimitRule
from gtm.model.syntax.mixer_expression import MixerAttribute, parse_mixer_condition, parse_mixer_value
from gtm.model.syntax.quantity import render_duration
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.mixer_quota import (
    MixerResources,
    binds_service,
    bound_limits,
    dimensions,
    handler_quotas,
    instance_handlers,
    is_supported_attribute,
    refers_to,
    specs_of,
)

_RETIRED = "Mixer is retired (Istio 1.5): "


def check_mixer_quotas(services: Sequence[GlobalService], mixer: MixerResources) -> Iterator[Finding]:
    """Yield a deprecation warning for each Mixer resource, and a warning for each part without effect."""
    for binding, bound_services in mixer.bindings_by_service.subjects_by_item(services):
        yield from _check_binding(binding, bound_services, mixer)
    for spec in mixer.specs:
        yield from _check_spec(spec, mixer)
    for instance in mixer.instances:
        yield from _check_instance(instance, mixer)
    for handler in mixer.handlers:
        yield from _check_handler(handler, mixer)
    for rule in mixer.rules:
        yield from _check_rule(rule, mixer)


def _check_spec(spec: QuotaSpec, mixer: MixerResources) -> Iterator[Finding]:
    message = f"{_RETIRED}a rate limit's `match` and `requests` replace conditions and charges"
    yield finding_on(Severity.WARNING, spec, "", message, "use spec.rateLimits in the GlobalService")
    for number, rule in enumerate(spec.spec.rules):
        for index, charge in enumerate(rule.quotas):
            if all(
                charge.quota.partition(".")[0] != instance.metadata.name
                for instance in mixer.instances_named.of([charge.quota])
            ):
                path = f"spec.rules[{number}].quotas[{index}].quota"
                yield finding_on(
                    Severity.WARNING, spec, path, f"there is no instance {charge.quota}, so it limits nothing"
                )


def _check_handler(handler: MixerHandler | MemQuota | RedisQuota, mixer: MixerResources) -> Iterator[Finding]:
    message = f"{_RETIRED}quota amounts belong in the GlobalService"
    hint = "use spec.rateLimits in the GlobalService: requests, per, burst"
    yield finding_on(Severity.WARNING, handler, "", message, hint)
    namespace = handler.metadata.namespace or ""
    root = "spec.params.quotas" if handler.kind == "handler" else "spec.quotas"
    for number, quota in enumerate(handler_quotas(handler)):
        instances = [
            instance
            for instance in mixer.instances_named.of([quota.name])
            if refers_to(quota.name, namespace, instance.name_and_namespace)
        ]
        if not instances:
            yield finding_on(
                Severity.WARNING, handler, f"{root}[{number}].name", f"there is no instance {quota.name}"
            )
            continue
        known_dimensions = {key for instance in instances for key in dimensions(instance)}
        for index, override in enumerate(quota.overrides):
            for unknown in sorted(override.dimensions.keys() - known_dimensions):
                path = f"{root}[{number}].overrides[{index}].dimensions.{unknown}"
                yield finding_on(
                    Severity.WARNING,
                    handler,
                    path,
                    f"{quota.name} has no such dimension, so this never matches",
                )


def _check_binding(
    binding: QuotaSpecBinding, bound_services: Sequence[GlobalService], mixer: MixerResources
) -> Iterator[Finding]:
    for number, service_ref in enumerate(binding.spec.services):
        single_binding = binding.model_copy(
            update={"spec": binding.spec.model_copy(update={"services": (service_ref,)})}
        )
        if not any(binds_service(single_binding, service) for service in bound_services):
            name = service_ref.name or service_ref.service
            message = f"{name} names no GlobalService, so it limits nothing"
            hint = "create it, or set its namespace"
            yield finding_on(Severity.WARNING, binding, f"spec.services[{number}]", message, hint)
    for number, reference in enumerate(binding.spec.quota_specs):
        spec_key = (reference.name, reference.namespace or binding.metadata.namespace)
        if all(spec.name_and_namespace != spec_key for spec in specs_of(binding, mixer)):
            message = f"there is no QuotaSpec {spec_key[1]}/{spec_key[0]}, so it limits nothing"
            yield finding_on(Severity.WARNING, binding, f"spec.quotaSpecs[{number}]", message)
    message = f"{_RETIRED}rate limits belong in the GlobalService"
    has_limits = False
    for service in bound_services:
        limits = bound_limits(service, [binding], mixer)
        if limits:
            has_limits = True
            rules_text = ", ".join(_format_limit(limit, index) for index, limit in enumerate(limits))
            hint = f"in {service.key}: spec.rateLimits.rules: [{rules_text}]"
            yield finding_on(Severity.WARNING, binding, "", message, hint)
    if not has_limits:
        hint = "use spec.rateLimits there"
        yield finding_on(Severity.WARNING, binding, "", f"{message}; this binding limits nothing", hint)


def _format_limit(limit: RateLimitRule, index: int) -> str:
    """Format a limit as a `rateLimits` rule, without its conditions."""
    per_s = limit.window_s * limit.cost
    burst = max(limit.burst // limit.cost, 1)
    parts = [
        f"name: quota-{index}",
        f"requests: {limit.requests_per_window}",
        f"per: {render_duration(per_s)}",
    ]
    if burst != limit.requests_per_window:
        parts.append(f"burst: {burst}")
    if limit.bucket_key_headers:
        parts.append(
            "eachClient: {address: true}"
            if limit.bucket_key_headers[0] == ADDRESS
            else f"eachClient: {{header: {limit.bucket_key_headers[0]}}}"
        )
    if limit.matches:
        parts.append("match: …")
    return f"{{{', '.join(parts)}}}"


def _check_instance(instance: MixerInstance | MixerQuota, mixer: MixerResources) -> Iterator[Finding]:
    message = f"{_RETIRED}a rate limit's `eachClient` replaces dimensions"
    yield finding_on(Severity.WARNING, instance, "", message, "use spec.rateLimits in the GlobalService")
    if not any(instance_handlers(instance, mixer)):
        yield finding_on(
            Severity.WARNING,
            instance,
            "",
            "no rule sends it to a memquota or redisquota, so it limits nothing",
        )
    root = "spec.params.dimensions" if instance.kind == "instance" else "spec.dimensions"
    for name, text in dimensions(instance).items():
        for alternative in parse_mixer_value(text):
            if isinstance(alternative, str) or (
                alternative.name.startswith("destination.") and is_supported_attribute(alternative)
            ):
                break
            if not is_supported_attribute(alternative):
                message = f"gateways don't know {alternative.name}, so the next alternative is used"
                hint = "requests that differ only in it share a quota"
                yield finding_on(Severity.WARNING, instance, f"{root}.{name}", message, hint)


def _check_rule(rule: MixerRule, mixer: MixerResources) -> Iterator[Finding]:
    yield finding_on(
        Severity.WARNING,
        rule,
        "",
        f"{_RETIRED}a rate limit's `match` replaces conditions",
        "use spec.rateLimits",
    )
    namespace = rule.metadata.namespace or ""
    for comparison in parse_mixer_condition(rule.spec.match):
        for alternative in comparison.value:
            if isinstance(alternative, MixerAttribute) and not is_supported_attribute(alternative):
                yield finding_on(
                    Severity.WARNING,
                    rule,
                    "spec.match",
                    f"gateways don't know {alternative.name}, so it is treated as missing",
                )
    for number, action in enumerate(rule.spec.actions):
        if not any(
            refers_to(action.handler, namespace, handler.name_and_namespace)
            for handler in mixer.handlers_named.of([action.handler])
        ):
            path = f"spec.actions[{number}].handler"
            yield finding_on(
                Severity.WARNING, rule, path, f"there is no memquota or redisquota {action.handler}"
            )
