# SPDX-License-Identifier: Apache-2.0
"""Finds AuthorizationPolicy path rules that doubled or escaped slashes can bypass. Pure."""

from collections.abc import Iterator, Sequence

from gtm.model.document import AuthorizationPolicy, EnvoyFilter
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.policy.envoy_filter.validate import is_merge_patch, patch_has_effect
from gtm.policy.index.gateway_sides import GATEWAY_KINDS, listener_for_labels
from gtm.policy.translate.authorization import SecurityFinding, selects_ingress_gateway

_LISTENER_BY_CONTEXT = {"GATEWAY": "public", "SIDECAR_OUTBOUND": "egress", "SIDECAR_INBOUND": "ingress"}
_SAFE_SLASH_ACTIONS = ("REJECT_REQUEST", "UNESCAPE_AND_REDIRECT", "UNESCAPE_AND_FORWARD")
_MATCH_ALL_PATHS = {"*", "/*", "/{**}"}
_MESSAGE = "can be bypassed: //a and /x/..%2fa don't match /a here, but many servers treat them as /a"
_HINT = (
    "set merge_slashes and path_with_escaped_slashes_action in an EnvoyFilter; "
    "see docs/traffic-policy/authorization.md"
)


def check_path_bypasses(
    policies: Sequence[AuthorizationPolicy], filters: Sequence[EnvoyFilter]
) -> Iterator[SecurityFinding]:
    """Report path restrictions, unless every listener that enforces the policy normalizes slashes."""
    settings = [setting for document in filters for setting in _merged_filter_settings(document)]
    merging_listeners = {
        listener for listener, name, value in settings if name == "mergeslashes" and value is True
    }
    safe_listeners = {
        listener
        for listener, name, value in settings
        if name == "pathwithescapedslashesaction" and value in _SAFE_SLASH_ACTIONS
    }
    for policy in policies:
        listeners = {"public"} if selects_ingress_gateway(policy) else set(_LISTENER_BY_CONTEXT.values())
        if policy.action not in {"DENY", "ALLOW"} or listeners <= merging_listeners & safe_listeners:
            continue
        for index, rule in enumerate(policy.spec.rules):
            for number, operation in enumerate(target.operation for target in rule.to):
                field, paths = (
                    ("paths", operation.paths)
                    if policy.action == "DENY"
                    else ("notPaths", operation.not_paths)
                )
                if paths and _MATCH_ALL_PATHS.isdisjoint(paths):
                    yield policy, f"spec.rules[{index}].to[{number}].operation.{field}", _MESSAGE, _HINT


def _merged_filter_settings(document: EnvoyFilter) -> Iterator[tuple[str, str, object]]:
    """Yield (listener, field, value) merged into network filters. Fields are lowercase, without `_`."""
    if document.metadata.namespace != ROOT_NAMESPACE:
        return
    for patch in document.spec.config_patches:
        value = patch.patch.value or {}
        config = value.get("typed_config", value.get("typedConfig"))
        fields = config.get("value", config) if isinstance(config, dict) else None
        if (
            patch.apply_to == "NETWORK_FILTER"
            and is_merge_patch(patch)
            and patch_has_effect(patch)
            and isinstance(fields, dict)
        ):
            for listener in _patched_listeners(document, patch.match.context):
                yield from (
                    (listener, name.replace("_", "").lower(), field_value)
                    for name, field_value in fields.items()
                )


def _patched_listeners(document: EnvoyFilter, patch_context: str) -> set[str]:
    """Return the listeners that a patch changes, or none if it applies only to some services."""
    spec = document.spec
    listeners = {
        listener for name, listener in _LISTENER_BY_CONTEXT.items() if patch_context in {name, "ANY"}
    }
    if spec.workload_selector is not None and spec.workload_selector.labels:
        selected = listener_for_labels(spec.workload_selector.labels)
        if selected is not None and (patch_context == "GATEWAY" or selected in listeners):
            return {selected}
        return set()
    if spec.target_refs:
        return listeners & {"public"} if all(ref.kind in GATEWAY_KINDS for ref in spec.target_refs) else set()
    return listeners
