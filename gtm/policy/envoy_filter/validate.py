# SPDX-License-Identifier: Apache-2.0
"""Validates one EnvoyFilter: its operations must be supported and its values valid Envoy messages. Pure.

gtm.xds.patches applies the patches and limits what they may change.
"""

import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from gtm.model.document.istio.envoy_filter import ConfigPatchPart, EnvoyFilter
from gtm.settings.validation_errors import FieldError
from gtm.settings.yaml_parser import Path
lazy from gtm.policy.envoy_filter.parse import parse_envoy_message
lazy from gtm.policy.envoy_filter.proto_constraints import violations
lazy from gtm.policy.envoy_filter.type_registry import message_type

if TYPE_CHECKING:
    from google.protobuf.message import Message

PATCH_MESSAGE_TYPES: Mapping[str, str] = {
    "LISTENER": "envoy.config.listener.v3.Listener",
    "FILTER_CHAIN": "envoy.config.listener.v3.FilterChain",
    "LISTENER_FILTER": "envoy.config.listener.v3.ListenerFilter",
    "NETWORK_FILTER": "envoy.config.listener.v3.Filter",
    "HTTP_FILTER": "envoy.extensions.filters.network.http_connection_manager.v3.HttpFilter",
    "ROUTE_CONFIGURATION": "envoy.config.route.v3.RouteConfiguration",
    "VIRTUAL_HOST": "envoy.config.route.v3.VirtualHost",
    "HTTP_ROUTE": "envoy.config.route.v3.Route",
    "CLUSTER": "envoy.config.cluster.v3.Cluster",
    "EXTENSION_CONFIG": "envoy.config.core.v3.TypedExtensionConfig",
}
"""The message type of a patch's value, by `applyTo`."""
_FILTERS = frozenset({"LISTENER_FILTER", "NETWORK_FILTER", "HTTP_FILTER"})
_TYPED_CONFIG_HINT = "Envoy doesn't look up filters by name; add typed_config with an @type"
_ACCESS_FILTER = re.compile(r"\.(rbac|ext_authz|jwt_authn|oauth2|basic_auth|api_key_auth)\.v\d")
"""Matches the type URLs of the filters that deny callers."""
_MAY_DENY = re.compile(
    r"\.(wasm|ext_proc)\.v\d|require_?client_?certificate': True|'status': '?4\d\d", re.IGNORECASE
)
_LUA_FILTER = re.compile(r"\.lua\.v\d")
_LUA_MAY_DENY = re.compile(r"\brespond\b|'filename'|config_?discovery", re.IGNORECASE)
"""Matches a script that sends its own response, or whose source is not in the patch."""
_ISTIO_TELEMETRY = re.compile(r"'envoy\.wasm\.(stats|metadata_exchange|attributegen)'")
_MERGES = frozenset({"MERGE", "MERGE_AND_REPLACE_LIST"})
_ADDS = frozenset({"ADD", "INSERT_BEFORE", "INSERT_AFTER", "INSERT_FIRST"})
_ALL = _MERGES | _ADDS | {"REMOVE", "REPLACE"}
OPERATIONS: Mapping[str, frozenset[str]] = {
    "LISTENER": _ALL - {"REPLACE"},
    "FILTER_CHAIN": _ALL - {"REPLACE"},
    "LISTENER_FILTER": _ALL - _MERGES,
    "NETWORK_FILTER": _ALL,
    "HTTP_FILTER": _ALL,
    "ROUTE_CONFIGURATION": _MERGES,
    "VIRTUAL_HOST": _ALL,
    "HTTP_ROUTE": _ALL - {"REPLACE"},
    "CLUSTER": _ALL - {"REPLACE"},
    "EXTENSION_CONFIG": _ADDS,
    "BOOTSTRAP": frozenset(),
}
"""The operations that take effect, by `applyTo`. Istio ignores the others; gtm also warns about them."""


def is_merge_patch(patch: ConfigPatchPart) -> bool:
    """Return whether a patch is a merge, whose value is a partial message."""
    return patch.patch.operation in _MERGES


def is_add_patch(patch: ConfigPatchPart) -> bool:
    return patch.patch.operation in _ADDS


def restricts_access(patch: ConfigPatchPart) -> bool:
    """Return whether a patch may deny callers. gtm cannot see what Wasm modules and processors do."""
    if patch.apply_to == "CLUSTER" or patch.patch.operation == "REMOVE":
        return False
    text = str(_without_harmless_configs(patch.patch.value))
    return bool(
        _ACCESS_FILTER.search(text)
        or _MAY_DENY.search(text)
        or (_LUA_FILTER.search(text) and _LUA_MAY_DENY.search(text))
    )


def _without_harmless_configs(value: object) -> object:
    if isinstance(value, list):
        return [_without_harmless_configs(item) for item in value]
    if not isinstance(value, dict):
        return value
    if _denies_nobody(value):
        return None
    return {key: _without_harmless_configs(item) for key, item in value.items()}


def _denies_nobody(config: Mapping[str, object]) -> bool:
    """Return whether a typed config only turns a filter off, or only observes requests."""
    type_name = str(config.get("@type", "")).rpartition(".")[2]
    fields = {key.replace("_", "").lower() for key in config} - {"@type"}
    if type_name == "RBAC":
        return all("shadow" in field or field.endswith("statprefix") for field in fields)
    if type_name == "Wasm":
        return bool(_ISTIO_TELEMETRY.search(str(config)))
    is_disabled = bool(type_name) and fields == {"disabled"} and config.get("disabled") is True
    return is_disabled or (type_name == "RBACPerRoute" and not fields)


def parse_patch_value(patch: ConfigPatchPart) -> tuple[Message | None, list[FieldError]]:
    """Return a patch's message (None if it has none) and its errors, with paths relative to `patch.value`."""
    value = patch.patch.value
    name = PATCH_MESSAGE_TYPES.get(patch.apply_to)
    message_class = message_type(name) if name is not None else None
    if value is None or message_class is None:
        return None, []
    message, errors = parse_envoy_message(message_class, value)
    if not errors and not is_merge_patch(patch) and patch.patch.operation != "REMOVE":
        errors = [
            FieldError(field_path=manifest_path(value, path), reason=reason)
            for path, reason in violations(message)
        ]
        if patch.apply_to in _FILTERS and message.WhichOneof("config_type") is None:
            errors.append(
                FieldError(field_path=("typed_config",), reason="is missing", fix_hint=_TYPED_CONFIG_HINT)
            )
    return message, errors


def manifest_path(patch_value: object, proto_field_path: Path) -> Path:
    """Convert a path of proto field names to the spelling used in the manifest."""
    segments: list[str | int] = []
    for index, segment in enumerate(proto_field_path):
        if (
            isinstance(patch_value, Mapping)
            and "@type" in patch_value
            and "value" in patch_value
            and segment not in patch_value
        ):
            segments.append("value")
            patch_value = patch_value["value"]
        if isinstance(patch_value, Mapping):
            words = str(segment).split("_")
            camel = words[0] + "".join(word.title() for word in words[1:])
            segment = camel if segment not in patch_value and camel in patch_value else segment
            patch_value = patch_value.get(str(segment))
        elif isinstance(patch_value, list) and isinstance(segment, int) and segment < len(patch_value):
            patch_value = patch_value[segment]
        else:
            return (*segments, *proto_field_path[index:])
        segments.append(segment)
    return tuple(segments)


def validate_envoy_filter(document: EnvoyFilter) -> list[FieldError]:
    """Return the validation errors that make gtm reject an EnvoyFilter, each with its field path."""
    errors = []
    for index, patch in enumerate(document.spec.config_patches):
        _, value_errors = parse_patch_value(patch)
        value_path: Path = ("spec", "configPatches", index, "patch", "value")
        errors += [
            FieldError(
                field_path=(*value_path, *error.field_path), reason=error.reason, fix_hint=error.fix_hint
            )
            for error in value_errors
        ]
        if patch.apply_to == "BOOTSTRAP":
            reason = "BOOTSTRAP can't be patched, because a gateway reads it only at startup"
            fix_hint = "edit the output of `gtm xds bootstrap`"
            errors.append(
                FieldError(
                    field_path=("spec", "configPatches", index, "applyTo"), reason=reason, fix_hint=fix_hint
                )
            )
    return [*errors, *find_skipped_access_filters(document)]


def find_skipped_access_filters(document: EnvoyFilter) -> Iterator[FieldError]:
    """Report the filters that deny callers, and that some or all requests would not pass."""
    patches = {
        index: patch
        for index, patch in enumerate(document.spec.config_patches)
        if _ACCESS_FILTER.search(str(patch.patch.value))
    }
    contexts = {patch.match.context for patch in patches.values()}
    covers_local_requests = "ANY" in contexts or {"GATEWAY", "SIDECAR_OUTBOUND"} <= contexts
    for index, patch in patches.items():
        path: Path = ("spec", "configPatches", index, "match")
        proxy = patch.match.proxy
        if proxy is not None and (proxy.proxy_version or proxy.metadata):
            reason = "gateways aren't Istio proxies, so they would skip this access control"
            yield FieldError(field_path=(*path, "proxy"), reason=reason, fix_hint="remove it")
        is_inbound_filter = patch.apply_to == "HTTP_FILTER" and patch.match.context == "SIDECAR_INBOUND"
        if is_inbound_filter and is_add_patch(patch) and not covers_local_requests:
            reason = "local requests skip the ingress listener, so they would avoid this access control"
            fix_hint = "add the same patch for GATEWAY and SIDECAR_OUTBOUND"
            yield FieldError(field_path=(*path, "context"), reason=reason, fix_hint=fix_hint)


def find_ineffective_patches(document: EnvoyFilter) -> Iterator[FieldError]:
    """Report patches that have no effect on gateways, or less effect than in Istio."""
    for index, patch in enumerate(document.spec.config_patches):
        patch_path: Path = ("spec", "configPatches", index)
        operation = patch.patch.operation
        context = patch.match.context
        proxy = patch.match.proxy
        if operation not in OPERATIONS[patch.apply_to] and patch.apply_to != "BOOTSTRAP":
            fix_hint = f"supported: {', '.join(sorted(OPERATIONS[patch.apply_to]))}"
            reason = f"{operation} has no effect on {patch.apply_to}, as in Istio"
            yield FieldError(field_path=(*patch_path, "patch", "operation"), reason=reason, fix_hint=fix_hint)
        if context == "WAYPOINT" or patch.match.waypoint is not None:
            reason = "there are no waypoints, so the patch has no effect"
            yield FieldError(
                field_path=(*patch_path, "match", "context"), reason=reason, fix_hint="use GATEWAY"
            )
        if proxy is not None and (proxy.proxy_version or proxy.metadata):
            reason = "gateways aren't Istio proxies, so the patch has no effect"
            yield FieldError(
                field_path=(*patch_path, "match", "proxy"),
                reason=reason,
                fix_hint="remove it to apply the patch",
            )
        if patch.apply_to == "HTTP_FILTER" and is_add_patch(patch) and context == "SIDECAR_INBOUND":
            reason = (
                "applies only to requests from other clusters, because local requests skip the "
                "ingress listener"
            )
            fix_hint = "to cover local requests, add patches for GATEWAY and SIDECAR_OUTBOUND"
            yield FieldError(field_path=(*patch_path, "match", "context"), reason=reason, fix_hint=fix_hint)


def patch_has_effect(patch: ConfigPatchPart) -> bool:
    """Return whether a patch can have any effect. `find_ineffective_patches` reports the reasons why not."""
    proxy = patch.match.proxy
    match = patch.match
    for_waypoint = match.context == "WAYPOINT" or match.waypoint is not None
    for_istio = proxy is not None and bool(proxy.proxy_version or proxy.metadata)
    return patch.patch.operation in OPERATIONS[patch.apply_to] and not for_waypoint and not for_istio
