# SPDX-License-Identifier: Apache-2.0
"""Decides which module each WasmPlugin runs, and fetches missing modules in the background.

No configuration waits for a download. A plugin keeps its previous module and settings until the next module
has been fetched. A plugin without any module applies its `failStrategy`, with one exception: when it is added
to services that are already running, it takes effect only after the first attempt to fetch it.
"""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

import structlog

from gtm.runtime.retry import Backoff
from gtm.runtime.supervision import log_and_suppress
from gtm.xds.patches.wasm_placeholders import plugins_in, with_extension_configs
from gtm.xds.phased_updates.route_tables import parse_route_config
from gtm.xds.resource import ROUTE, Resource, XdsSnapshot
from gtm.xds.resources.http_filters.wasm import PluginSettings, build_fallback_config, build_module_config
from gtm_agent.wasm.cache import FetchedPlugin, ModuleCache
from gtm_agent.wasm.fetch import ModuleFetcher
from gtm_agent.wasm.http import FetchError
from gtm_agent.wasm_settings import WasmSettings

_log = structlog.get_logger()


class WasmModuleProvider:
    """The modules of the plugins in one cluster's assignment."""

    def __init__(self, settings: WasmSettings, allowed_networks: Sequence[str], state_dir: Path) -> None:
        self._max_bytes = settings.max_cache_bytes
        self._fetcher = ModuleFetcher(settings, allowed_networks)
        self._cache = ModuleCache(state_dir / "wasm")
        self._fetched = self._cache.load()
        self._configs: dict[str, Resource] = {}
        self._assignment: XdsSnapshot | None = None
        self._wanted: dict[str, PluginSettings] = {}
        self._deferred: set[str] = set()
        """The new plugins that are not in effect yet."""
        self._errors: dict[str, str] = {}
        self._changed = asyncio.Event()

    @property
    def errors(self) -> list[str]:
        """Describe each plugin whose module cannot be fetched, and the effect on traffic."""
        return [
            f"WasmPlugin/{key}: cannot fetch the module: {reason}; {self._effect(key)}"
            for key, reason in sorted(self._errors.items())
        ]

    def _effect(self, plugin_key: str) -> str:
        if plugin_key in self._fetched:
            return "the previous version stays in effect"
        return (
            "requests skip the plugin"
            if self._wanted[plugin_key].fails_open
            else "its services respond with 503"
        )

    def set_assignment(self, assignment: XdsSnapshot) -> None:
        """Start fetching the assignment's modules, and forget all others."""
        before, self._assignment = self._assignment, assignment
        previously_wanted, self._wanted = self._wanted, plugins_in(assignment)
        wanted = self._wanted
        if before is not None:
            candidates = (self._deferred | (wanted.keys() - previously_wanted.keys())) & wanted.keys()
            self._deferred = {key for key in candidates if not _has_new_host(wanted[key], before, assignment)}
        if before is not None and wanted == previously_wanted:
            return
        self._errors = {
            key: text for key, text in self._errors.items() if wanted.get(key) == previously_wanted[key]
        }
        self._fetched = {key: fetched for key, fetched in self._fetched.items() if key in wanted}
        self._configs = {key: config for key, config in self._configs.items() if key in wanted}
        for key, fetched in self._fetched.items():
            new, old = wanted[key], fetched.settings
            if new != old and not new.pull_always and (new.url, new.sha256) == (old.url, old.sha256):
                self._use(new, fetched.module)
        self._changed.set()

    def apply(self, gateway_snapshot: XdsSnapshot) -> XdsSnapshot:
        """Return a gateway's snapshot with the modules that are available now."""
        return with_extension_configs(gateway_snapshot, self._config)

    def _config(self, plugin: PluginSettings) -> Resource:
        fetched = self._fetched.get(plugin.key)
        if fetched is None:
            return build_fallback_config(
                plugin.name, allow_requests=plugin.fails_open or plugin.key in self._deferred
            )
        if plugin.key not in self._configs:
            self._configs[plugin.key] = build_module_config(fetched.settings, fetched.module)
        return self._configs[plugin.key]

    def _use(self, plugin: PluginSettings, module: bytes) -> None:
        self._fetched[plugin.key] = FetchedPlugin(plugin, module)
        self._configs.pop(plugin.key, None)

    async def run(self, on_change: Callable[[], None]) -> None:
        """Fetch and save modules until cancelled. Call `on_change` when `apply` or `errors` has changed."""
        tasks: dict[PluginSettings, asyncio.Task[None]] = {}
        if self._assignment is not None:
            self._changed.set()  # resumes the fetches of a previous run
        async with asyncio.TaskGroup() as group:
            while True:
                await self._changed.wait()
                self._changed.clear()
                missing = set(self._wanted.values()) - {
                    fetched.settings for fetched in self._fetched.values()
                }
                for plugin in [
                    settings for settings, task in tasks.items() if settings not in missing or task.done()
                ]:
                    tasks.pop(plugin).cancel()
                for plugin in missing - tasks.keys():
                    tasks[plugin] = group.create_task(self._fetch(plugin, on_change))
                try:
                    await asyncio.to_thread(self._cache.save, dict(self._fetched))
                except OSError as error:
                    _log.error("wasm_modules_not_saved", reason=str(error))

    async def _fetch(self, plugin: PluginSettings, on_change: Callable[[], None]) -> None:
        """Try to fetch a module until an attempt succeeds or the plugin changes."""
        key = plugin.key
        backoff = Backoff(1.0, 300.0)
        while True:
            module, reason = await self._attempt(plugin)
            if self._wanted.get(key) != plugin:
                self._changed.set()
                return
            other_bytes = sum(len(fetched.module) for name, fetched in self._fetched.items() if name != key)
            if module and other_bytes + len(module) > self._max_bytes:
                reason = f"all modules together would exceed wasm.max_cache_bytes ({self._max_bytes})"
            self._deferred.discard(key)
            if not reason:
                break
            if self._errors.get(key) != reason:
                self._errors[key] = reason
                _log.error("wasm_module_not_fetched", plugin=key, reason=reason, effect=self._effect(key))
                on_change()
            await backoff.wait()
        _log.info("wasm_module_fetched", plugin=key, bytes=len(module))
        self._errors.pop(key, None)
        self._use(plugin, module)
        self._changed.set()
        on_change()

    async def _attempt(self, plugin: PluginSettings) -> tuple[bytes, str]:
        """Return the module, or why it cannot be fetched. No error reaches the other plugins."""
        module, reason = b"", ""
        with log_and_suppress("wasm_fetch_failed", plugin=plugin.key) as outcome:
            try:
                module = await self._fetcher.fetch(plugin.url, plugin.sha256)
            except FetchError as error:
                reason = str(error)
        if outcome.error:
            reason = f"unexpected {outcome.error.partition(':')[0]}; the agent's log has the traceback"
        return module, reason


def _has_new_host(plugin: PluginSettings, old_assignment: XdsSnapshot, new_assignment: XdsSnapshot) -> bool:
    """Return whether the plugin applies to a virtual host that gateways do not serve yet."""
    for name, routes in new_assignment.of(ROUTE).items():
        old = old_assignment.of(ROUTE).get(name)
        served = parse_route_config(old).hosts if old else {}
        plugin_name = plugin.name.encode()
        if any(
            key not in served and plugin_name in host.body
            for key, host in parse_route_config(routes).hosts.items()
        ):
            return True
    return False
