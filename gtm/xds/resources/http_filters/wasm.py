# SPDX-License-Identifier: Apache-2.0
"""Builds the HTTP filters of WasmPlugins.

Managers never see a module. They put a placeholder in the listeners: a fault filter that applies the plugin's
`failStrategy` and carries its settings. An agent that does not know WasmPlugins therefore fails closed. Other
agents replace the placeholder with an ECDS reference, and serve the module as an extension config. Replacing
a module then changes no listener, and Envoy accepts or rejects each module separately.

Envoy chooses a request's filters before it knows the JWT claims, so a host that routes by claims runs the
plugins of all its destinations.
"""

from functools import lru_cache
from http import HTTPStatus

import msgspec
from envoy.config.core.v3.extension_pb2 import TypedExtensionConfig
from envoy.extensions.filters.http.fault.v3.fault_pb2 import HTTPFault
from envoy.extensions.filters.http.wasm.v3.wasm_pb2 import Wasm
from envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager_pb2 import HttpFilter
from envoy.extensions.wasm.v3 import wasm_pb2
from google.protobuf.wrappers_pb2 import StringValue

from gtm.xds.resource import Resource
from gtm.xds.resources.http_filters.jwt_discovery import write_config
from gtm.xds.resources.names import WASM_FILTERS
from gtm.xds.resources.proto import ads_config_source, pack

PLUGIN_PREFIX = f"{WASM_FILTERS}/"
_SETTINGS = "plugin"

NamespacedNameText = str
"""A resource's name, as `namespace/name`."""
JsonText = str
"""A value encoded as JSON."""


class PluginSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The part of a WasmPlugin that agents need. `key` is `namespace/name`, and `config` is JSON."""

    key: NamespacedNameText
    url: str
    sha256: str = ""
    pull_always: bool = False
    config: JsonText = ""
    root_id: str = ""
    env: tuple[tuple[str, str], ...] = ()
    fail_strategy: str = "FAIL_CLOSE"

    @property
    def name(self) -> str:
        """The name of the HTTP filter and of its extension config."""
        return PLUGIN_PREFIX + self.key

    @property
    def bypass_blocker_name(self) -> str:
        return f"{WASM_FILTERS}.guard/{self.key}"

    @property
    def fails_open(self) -> bool:
        return self.fail_strategy == "FAIL_OPEN"


def plugin_document(filter_name: str) -> str:
    """Return the WasmPlugin that a filter or an extension config belongs to."""
    return f"WasmPlugin/{filter_name.removeprefix(PLUGIN_PREFIX)}"


def _allow_or_503_config(*, allow_requests: bool) -> HTTPFault:
    """Build a filter config that passes every request on, or responds to every request with 503."""
    fault = HTTPFault()
    if not allow_requests:
        fault.abort.http_status = HTTPStatus.SERVICE_UNAVAILABLE
        fault.abort.percentage.numerator = 100
        # Drills set the default runtime keys, which would lower the percentage.
        fault.abort_percent_runtime = f"{WASM_FILTERS}.percent"
        fault.abort_http_status_runtime = f"{WASM_FILTERS}.status"
    return fault


def build_placeholder(plugin: PluginSettings, *, disabled_by_default: bool) -> HttpFilter:
    fault = _allow_or_503_config(allow_requests=plugin.fails_open)
    fault.filter_metadata[_SETTINGS] = msgspec.json.encode(plugin).decode()
    return HttpFilter(name=plugin.name, disabled=disabled_by_default, typed_config=pack(fault))


def build_bypass_blocker(plugin: PluginSettings) -> HttpFilter:
    """Build the filter that rejects a request that skipped the plugin and then moved to one of its routes.

    Envoy chooses a request's filters from its first route, but filters can change the route. Routes without
    the plugin enable the guard with a config that does nothing. Routes with the plugin lack that config.
    """
    return HttpFilter(
        name=plugin.bypass_blocker_name,
        disabled=True,
        typed_config=pack(_allow_or_503_config(allow_requests=False)),
    )


def resolve_placeholder(http_filter: HttpFilter) -> PluginSettings | None:
    """Turn a placeholder into an ECDS reference and return its settings. Other filters stay unchanged."""
    fault = HTTPFault()
    if not (http_filter.name.startswith(PLUGIN_PREFIX) and http_filter.typed_config.Unpack(fault)):
        return None
    plugin = msgspec.json.decode(fault.filter_metadata.fields[_SETTINGS].string_value, type=PluginSettings)
    source = http_filter.config_discovery
    source.config_source.CopyFrom(ads_config_source())
    source.default_config.CopyFrom(pack(_allow_or_503_config(allow_requests=plugin.fails_open)))
    source.type_urls.extend(pack(config).type_url for config in (Wasm(), HTTPFault()))
    return plugin


def build_module_config(plugin: PluginSettings, module: bytes) -> Resource:
    """Build the extension config that runs a module. It is inline, so Envoy needs no shared volume."""
    config = wasm_pb2.PluginConfig(name=plugin.name, root_id=plugin.root_id)
    # With `failure_policy: FAIL_OPEN`, which replaces this field, the request that causes a trap gets a 503.
    config.fail_open = plugin.fails_open
    if plugin.fail_strategy == "FAIL_RELOAD":
        config.failure_policy = wasm_pb2.FAIL_RELOAD
    if plugin.config:
        config.configuration.CopyFrom(pack(StringValue(value=plugin.config)))
    # Plugins with the same module and VM ID would share a VM, and one trap would stop them all.
    config.vm_config.vm_id = plugin.key
    config.vm_config.runtime = "envoy.wasm.runtime.v8"
    config.vm_config.code.local.inline_bytes = module
    if plugin.env:
        config.vm_config.environment_variables.key_values.update(plugin.env)
    return write_config(plugin.name, Wasm(config=config))


def build_fallback_config(filter_name: str, *, allow_requests: bool) -> Resource:
    """Build the extension config of a plugin without a module. It allows requests or responds with 503."""
    return write_config(filter_name, _allow_or_503_config(allow_requests=allow_requests))


@lru_cache(maxsize=4)
def revert_module_config(rejected_config: Resource, last_acked: Resource | None) -> Resource:
    """Return the last ACKed module in place of a NACKed one, or else apply the plugin's `failStrategy`.

    The version is new, so that the result is sent. Envoy remembers a rejected extension config, and would
    reject every later listener that refers to it.
    """
    if last_acked is None or _module_of(last_acked) is None:
        module = _module_of(rejected_config)
        allow = module is not None and module.config.fail_open
        last_acked = build_fallback_config(rejected_config.name, allow_requests=allow)
    return last_acked.with_version(f"{rejected_config.version}.reverted")


def _module_of(resource: Resource) -> Wasm | None:
    module = Wasm()
    return module if TypedExtensionConfig.FromString(resource.body).typed_config.Unpack(module) else None
