# SPDX-License-Identifier: Apache-2.0
"""Adapts authorization policies to routes that rewrite a request's path or headers.

As in Istio, a policy applies to the request that the endpoint receives, but the first gateway runs RBAC
before the rewrite. Conditions on values that are rewritten to a constant are evaluated here. For other
values, two extra filters compute the rewritten value before RBAC runs.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from envoy.config.core.v3 import base_pb2
from envoy.config.route.v3 import route_components_pb2
from envoy.extensions.filters.http.header_mutation.v3 import header_mutation_pb2
from envoy.extensions.filters.http.header_to_metadata.v3 import header_to_metadata_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2 as hcm_pb2

from gtm.model.document.istio.http_route_fields import RESERVED_HEADER_PREFIX
from gtm.model.security import (
    ALWAYS,
    NEVER,
    AccessCondition,
    AccessPolicy,
    All,
    AttributeMatch,
    Not,
    RequestAttribute,
    ServiceSecurity,
    all_of_conditions,
    any_of_conditions,
    negate_condition,
)
from gtm.model.syntax.re2 import matches_whole
from gtm.xds.resources.names import PATH_HEADER, REWRITTEN_HEADER_PREFIX
from gtm.xds.resources.proto import pack

type RouteOrWeightedCluster = route_components_pb2.Route | route_components_pb2.WeightedCluster.ClusterWeight
_WHOLE_PATH = r"^[^?]*"
"""The pattern that gtm.xds.resources.route.route_actions uses to replace the whole path."""
_DOT_SEGMENTS = r"(?:.*/)?(?:[.]|%2[eE]){1,2}(?:/.*)?"


@dataclass(frozen=True, slots=True)
class HeaderMutationStep:
    """One header mutation: a removal if `value` is None, or else a value and its Envoy append action."""

    value: str | None = None
    append_action: base_pb2.HeaderValueOption.HeaderAppendAction.ValueType = (
        base_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
    )

    @property
    def is_constant(self) -> bool:
        """Whether the resulting header is the same for every request."""
        overwrites = self.append_action == base_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD
        return self.value is None or (overwrites and "%" not in self.value.replace("%%", ""))

    @property
    def constant_value(self) -> str | None:
        """The resulting constant value, or None if the header is removed."""
        return self.value.replace("%%", "%") if self.value is not None else None


@dataclass(frozen=True, slots=True)
class RequestRewrite:
    """The changes that a route makes to a request.

    `constant_path` is a constant new path, and `path_regex_rewrite` is a (pattern, substitution) pair.
    `constant_headers` holds constant values, with None for a removal. `mutations_by_dynamic_header` holds the
    ordered mutations of the others.
    """

    constant_path: str | None = None
    path_regex_rewrite: tuple[str, str] | None = None
    constant_headers: Mapping[str, str | None] = field(default_factory=dict)
    mutations_by_dynamic_header: Mapping[str, tuple[HeaderMutationStep, ...]] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return self.constant_path is not None or bool(
            self.path_regex_rewrite or self.constant_headers or self.mutations_by_dynamic_header
        )

    def for_original_request(self, security: ServiceSecurity) -> ServiceSecurity:
        """Translate policies for the rewritten request into policies for the original request.

        A remote ingress listener checks the forwarded request again. Local endpoints get the same check.
        """
        changed = self._translated(security) if self else security
        without_tokens = changed.without_token_headers(
            {*self.constant_headers, *self.mutations_by_dynamic_header}
        )
        return (
            changed
            if without_tokens is changed or without_tokens == changed
            else changed.combined_with(without_tokens)
        )

    def _translated(self, security: ServiceSecurity) -> ServiceSecurity:
        def translate(policies: tuple[AccessPolicy, ...]) -> tuple[AccessPolicy, ...]:
            return tuple(
                replace(policy, condition=self._translate_condition(policy.condition)) for policy in policies
            )

        allow = translate(security.allow) if security.allow is not None else None
        deny = translate(security.deny)
        if self.path_regex_rewrite is not None and (deny or allow is not None):
            deny = (_DENY_UNSAFE_PATH, *deny)
        return replace(security, deny=deny, allow=allow, audit=translate(security.audit))

    def _translate_condition(self, condition: AccessCondition) -> AccessCondition:
        if isinstance(condition, AttributeMatch):
            return self._translate_match(condition)
        if isinstance(condition, Not):
            return negate_condition(self._translate_condition(condition.condition))
        operands = [self._translate_condition(operand) for operand in condition.conditions]
        return all_of_conditions(operands) if isinstance(condition, All) else any_of_conditions(operands)

    def _translate_match(self, check: AttributeMatch) -> AccessCondition:
        if check.attribute is RequestAttribute.PATH and self.constant_path is not None:
            return _evaluate_check(check, self.constant_path.partition("?")[0])
        if check.attribute is RequestAttribute.PATH and self.path_regex_rewrite is not None:
            return replace(check, attribute=RequestAttribute.NEW_PATH)
        if (
            check.attribute is RequestAttribute.HEADER
            and check.header_or_claim_path[0] in self.constant_headers
        ):
            return _evaluate_check(check, self.constant_headers[check.header_or_claim_path[0]])
        if (
            check.attribute is RequestAttribute.HEADER
            and check.header_or_claim_path[0] in self.mutations_by_dynamic_header
        ):
            return replace(
                check, header_or_claim_path=(rewritten_header_name(check.header_or_claim_path[0]),)
            )
        return check


_DENY_UNSAFE_PATH = AccessPolicy(
    "no-sound-path",
    any_of_conditions(
        [
            AttributeMatch(RequestAttribute.NEW_PATH, "regex", _DOT_SEGMENTS),
            negate_condition(AttributeMatch(RequestAttribute.NEW_PATH, "present")),
        ]
    ),
)
"""Denies a request whose rewritten path is missing or has dot segments, which endpoints would resolve."""
UNCHANGED = RequestRewrite()


def _evaluate_check(check: AttributeMatch, constant_value: str | None) -> AccessCondition:
    """Evaluate a check against a constant value. None means that the header is absent."""
    if constant_value is None:
        return NEVER
    matches = {
        "exact": constant_value == check.match_value,
        "prefix": constant_value.startswith(check.match_value),
        "suffix": constant_value.endswith(check.match_value),
        "present": True,
        "regex": check.match_type == "regex" and matches_whole(check.match_value, constant_value),
    }
    return ALWAYS if matches[check.match_type] else NEVER


def rewritten_header_name(name: str) -> str:
    """Return the name of the temporary header that holds the rewritten value of `name`."""
    return f"{REWRITTEN_HEADER_PREFIX}{name}"


def request_rewrite_of(
    route: route_components_pb2.Route, route_or_cluster: RouteOrWeightedCluster
) -> RequestRewrite:
    """Return the changes that a route and one of its weighted clusters make to a request."""
    steps: dict[str, list[HeaderMutationStep]] = {}
    levels = (route,) if route_or_cluster is route else (route_or_cluster, route)
    for level in levels:
        for name, step in _header_mutation_steps(level):
            steps.setdefault(name, []).append(step)
    headers = {
        name: mutations[-1].constant_value for name, mutations in steps.items() if mutations[-1].is_constant
    }
    computed = {name: tuple(mutations) for name, mutations in steps.items() if name not in headers}
    if route.route.host_rewrite_literal:
        headers[":authority"] = route.route.host_rewrite_literal
    path, rewrite = _path_rewrite_of(route)
    return RequestRewrite(path, rewrite, headers, computed)


def _header_mutation_steps(
    route_or_cluster: RouteOrWeightedCluster,
) -> Iterator[tuple[str, HeaderMutationStep]]:
    """Yield the header mutations in Envoy's order, except those of gtm's internal headers."""
    for name in route_or_cluster.request_headers_to_remove:
        if not name.startswith(RESERVED_HEADER_PREFIX):
            yield name, HeaderMutationStep()
    for option in route_or_cluster.request_headers_to_add:
        if not option.header.key.startswith(RESERVED_HEADER_PREFIX):
            yield option.header.key, HeaderMutationStep(option.header.value, option.append_action)


def _path_rewrite_of(route: route_components_pb2.Route) -> tuple[str | None, tuple[str, str] | None]:
    """Return the constant new path, or the (pattern, substitution) pair that produces the new path."""
    action, match = route.route, route.match
    expression, substitution = action.regex_rewrite.pattern.regex, action.regex_rewrite.substitution
    if expression == _WHOLE_PATH:
        return substitution.replace("\\\\", "\\"), None
    if expression:
        return None, (expression, substitution)
    if not action.prefix_rewrite:
        return None, None
    matched = match.prefix or match.path_separated_prefix
    if not matched:
        return action.prefix_rewrite, None
    flag = "(?i)" if match.HasField("case_sensitive") and not match.case_sensitive.value else ""
    return None, (f"^{flag}{re.escape(matched)}", action.prefix_rewrite.replace("\\", "\\\\"))


# Envoy rewrites paths and headers in the router, after all other filters. Two filters therefore rewrite
# copies before RBAC runs. The first computes the headers and copies the path without its query, and the
# second rewrites that path. They act only on routes that configure them.


COPY_FILTER, REWRITTEN_PATH_FILTER = "gtm.access.path", "gtm.access.foreseen"
"""These share the RBAC filter's prefix, so a filter that a patch inserts before RBAC also precedes them."""
PATH_KEY = "path"
"""The key of the rewritten path in the second filter's dynamic metadata."""
_OVERWRITE = base_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD


def build_rewrite_filters() -> list[hcm_pb2.HttpFilter]:
    """Build the two filters, which go directly before the RBAC filter."""
    empty_configs = {
        COPY_FILTER: header_mutation_pb2.HeaderMutation(),
        REWRITTEN_PATH_FILTER: header_to_metadata_pb2.Config(),
    }
    return [
        hcm_pb2.HttpFilter(name=name, typed_config=pack(config)) for name, config in empty_configs.items()
    ]


def precompute_rewrite(route_or_cluster: RouteOrWeightedCluster, rewrite: RequestRewrite) -> None:
    """Configure the two filters to compute the rewritten request for a route or weighted cluster."""
    per_route = header_mutation_pb2.HeaderMutationPerRoute()
    steps = per_route.mutations.request_mutations
    for name, mutations in sorted(rewrite.mutations_by_dynamic_header.items()):
        copy = rewritten_header_name(name)
        # Envoy sets nothing if the source header is missing, so a copy sent by the caller must be removed.
        steps.add(remove=copy)
        steps.add().append.CopyFrom(header_option_with_action(copy, _every_value(name), _OVERWRITE))
        for mutation in mutations:
            if mutation.value is None:
                steps.add(remove=copy)
            else:
                steps.add().append.CopyFrom(
                    header_option_with_action(copy, mutation.value, mutation.append_action)
                )
        route_or_cluster.request_headers_to_remove.append(copy)
    if rewrite.path_regex_rewrite is not None:
        steps.add().append.CopyFrom(header_option_with_action(PATH_HEADER, "%PATH(NQ:PATH)%", _OVERWRITE))
        config = header_to_metadata_pb2.Config(
            request_rules=[_path_rewrite_rule(*rewrite.path_regex_rewrite)]
        )
        route_or_cluster.typed_per_filter_config[REWRITTEN_PATH_FILTER].CopyFrom(pack(config))
    if steps:
        route_or_cluster.typed_per_filter_config[COPY_FILTER].CopyFrom(pack(per_route))


def _every_value(header_name: str) -> str:
    """Return a format for all values of a header, joined by commas. `%REQ()%` gives only the first."""
    return f'%CEL(request.headers["{header_name}"])%'


def _path_rewrite_rule(path_regex: str, substitution: str) -> header_to_metadata_pb2.Config.Rule:
    rule = header_to_metadata_pb2.Config.Rule(header=PATH_HEADER, remove=True)
    rule.on_header_present.metadata_namespace, rule.on_header_present.key = REWRITTEN_PATH_FILTER, PATH_KEY
    rewrite = rule.on_header_present.regex_value_rewrite
    rewrite.pattern.regex, rewrite.substitution = path_regex, substitution
    return rule


def header_option_with_action(
    name: str, value_format: str, append_action: base_pb2.HeaderValueOption.HeaderAppendAction.ValueType
) -> base_pb2.HeaderValueOption:
    header = base_pb2.HeaderValue(key=name, value=value_format)
    return base_pb2.HeaderValueOption(
        header=header, append_action=append_action, keep_empty_value=not value_format
    )
