# SPDX-License-Identifier: Apache-2.0
"""Replaces the WasmPlugin placeholders in a gateway's listeners with extension configs. Pure."""

from collections.abc import Callable
from functools import lru_cache

from envoy.config.listener.v3 import listener_pb2

from gtm.xds.resource import EXTENSION_CONFIG, LISTENER, Resource, XdsSnapshot, make_resource
from gtm.xds.resources.http_filters.wasm import PLUGIN_PREFIX, PluginSettings, resolve_placeholder
from gtm.xds.resources.listener.filter_inspection import connection_managers
from gtm.xds.resources.proto import pack


def plugins_in(snapshot: XdsSnapshot) -> dict[str, PluginSettings]:
    """Return the plugins that have a placeholder in any listener, by `namespace/name`."""
    return {
        plugin.key: plugin
        for listener in snapshot.of(LISTENER).values()
        for plugin in _resolve_wasm_plugins(listener)[1]
    }


def with_extension_configs(
    snapshot: XdsSnapshot, build_config: Callable[[PluginSettings], Resource]
) -> XdsSnapshot:
    """Return the snapshot with an extension config for each plugin, and listeners that refer to them."""
    plugins = plugins_in(snapshot)
    if not plugins:
        return snapshot
    resources = {
        **snapshot.resources,
        LISTENER: {
            name: _resolve_wasm_plugins(listener)[0] for name, listener in snapshot.of(LISTENER).items()
        },
        EXTENSION_CONFIG: {
            **snapshot.of(EXTENSION_CONFIG),
            **{plugin.name: build_config(plugin) for plugin in plugins.values()},
        },
    }
    return XdsSnapshot(position=snapshot.position, resources=resources)


def _resolve_wasm_plugins(listener: Resource) -> tuple[Resource, tuple[PluginSettings, ...]]:
    return _resolve_wasm_placeholders(listener) if PLUGIN_PREFIX.encode() in listener.body else (listener, ())


@lru_cache(maxsize=64)
def _resolve_wasm_placeholders(listener: Resource) -> tuple[Resource, tuple[PluginSettings, ...]]:
    message = listener_pb2.Listener.FromString(listener.body)
    plugins: list[PluginSettings] = []
    for network_filter, manager in connection_managers(message):
        plugins += filter(None, map(resolve_placeholder, manager.http_filters))
        network_filter.typed_config.CopyFrom(pack(manager))
    return make_resource(LISTENER, listener.name, message), tuple(plugins)
