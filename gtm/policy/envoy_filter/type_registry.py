# SPDX-License-Identifier: Apache-2.0
"""Looks up Envoy protobuf types by name, and maps deprecated type and filter names to current ones.

There are hundreds of modules, so each is imported when a resource first uses it. Otherwise pure.
"""

import pkgutil
import re
from functools import lru_cache
from importlib import import_module
from typing import cast

from google.protobuf import any_pb2, duration_pb2, empty_pb2, struct_pb2, timestamp_pb2, wrappers_pb2
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

(ANY_TYPE_NAME,) = (kind.full_name for kind in any_pb2.DESCRIPTOR.message_types_by_name.values())
"""The full name of the protobuf type that wraps a message of any other type."""
_NAME = re.compile(r"((?:envoy|udpa|xds)(?:\.[a-z][a-z0-9_]*)+)\.([A-Z]\w*)")
_WELL_KNOWN_MODULES = (any_pb2, duration_pb2, empty_pb2, struct_pb2, timestamp_pb2, wrappers_pb2)
_V2_TO_V3 = (
    (
        r"envoy\.config\.filter\.(http|network|listener)\.(\w+)\.v2\w*\.",
        r"envoy.extensions.filters.\1.\2.v3.",
    ),
    (r"envoy\.config\.accesslog\.v2\.FileAccessLog", "envoy.extensions.access_loggers.file.v3.FileAccessLog"),
    (r"envoy\.config\.accesslog\.v2\.", "envoy.extensions.access_loggers.grpc.v3."),
    (r"envoy\.config\.ratelimit\.v2\.", "envoy.config.ratelimit.v3."),
    (r"envoy\.api\.v2\.auth\.", "envoy.extensions.transport_sockets.tls.v3."),
    (r"envoy\.api\.v2\.(core|route|listener|endpoint|cluster)\.", r"envoy.config.\1.v3."),
    (r"envoy\.type\.(?!v3|matcher|metadata|tracing|http)", "envoy.type.v3."),
)


_DEPRECATED_FILTER_NAMES = {
    "envoy.ext_authz": "envoy.filters.http.ext_authz",
    "envoy.rate_limit": "envoy.filters.http.ratelimit",
    "envoy.http_dynamo_filter": "envoy.filters.http.dynamo",
    "envoy.ratelimit": "envoy.filters.network.ratelimit",
    **{
        f"envoy.{name}": f"envoy.filters.{kind}.{name}"
        for kind, names in {
            "http": "buffer cors csrf fault grpc_http1_bridge grpc_json_transcoder grpc_web gzip "
            "health_check ip_tagging lua router squash",
            "network": "client_ssl_auth http_connection_manager mongo_proxy redis_proxy tcp_proxy",
        }.items()
        for name in names.split()
    },
}


def canonical_filter_name(name: str) -> str:
    """Return the current name for a deprecated filter name. Return other names unchanged."""
    if name.startswith("envoy.listener."):
        return name.replace("envoy.listener.", "envoy.filters.listener.", 1)
    return _DEPRECATED_FILTER_NAMES.get(name, name)


def v3_type_name(name: str) -> str:
    """Return the v3 name for a v2 type name. Return other names unchanged."""
    for pattern, replacement in _V2_TO_V3:
        if re.match(pattern, name):
            return re.sub(pattern, replacement, name, count=1)
    return name


@lru_cache(maxsize=1024)
def message_type(full_type_name: str) -> type[Message] | None:
    """Return the class for a full name such as `envoy.config.cluster.v3.Cluster`, or None if unknown."""
    short_name = full_type_name.rpartition(".")[2]
    if full_type_name.startswith("google.protobuf."):
        for module in _WELL_KNOWN_MODULES:
            if short_name in module.DESCRIPTOR.message_types_by_name:
                return _message_class(module, short_name)
    match = _NAME.fullmatch(full_type_name)
    if match is None:
        return None
    try:
        package = import_module(match[1])
    except ModuleNotFoundError:
        return None
    for module_info in pkgutil.iter_modules(getattr(package, "__path__", ())):
        if module_info.name.endswith("_pb2"):
            module = import_module(f"{match[1]}.{module_info.name}")
            if match[2] in module.DESCRIPTOR.message_types_by_name:
                return _message_class(module, match[2])
    return None


def _message_class(module: object, name: str) -> type[Message]:
    message_class: type[Message] = getattr(module, name)
    return message_class


def descriptor_of(message: Message) -> Descriptor:
    return cast("Descriptor", message.DESCRIPTOR)


def type_name_from_url(url: str) -> str:
    return url.rpartition("/")[2]


def import_named_types(json_value: object) -> None:
    """Import every type that a JSON value names in `@type`, so that its typed configs can be parsed."""
    if isinstance(json_value, dict):
        message_type(type_name_from_url(str(json_value.get("@type", ""))))
        json_value = list(json_value.values())
    if isinstance(json_value, list):
        for item in json_value:
            import_named_types(item)
