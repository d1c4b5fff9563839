# SPDX-License-Identifier: Apache-2.0
"""Stores each plugin's last fetched module with its settings, so that a restart needs no registry."""

import hashlib
from collections.abc import Mapping
from pathlib import Path

import msgspec

from gtm.xds.resources.http_filters.wasm import PluginSettings
from gtm_agent.saved_file import SavedFile, msgpack_file


class FetchedPlugin(msgspec.Struct, frozen=True):
    settings: PluginSettings
    module: bytes


class ModuleCache:
    """One file for each plugin: a checksum, then the plugin. All methods block."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._saved: dict[str, FetchedPlugin] = {}

    def load(self) -> dict[str, FetchedPlugin]:
        """Return the cached plugins by `namespace/name`. A damaged file is logged and ignored."""
        for path in self._directory.glob("*.bin"):
            if plugin := _plugin_file(path).load():
                self._saved[plugin.settings.key] = plugin
        return dict(self._saved)

    def save(self, plugins_by_key: Mapping[str, FetchedPlugin]) -> None:
        """Write the changed plugins and delete all other files. Raises OSError."""
        paths = {
            key: self._directory / f"{hashlib.sha256(key.encode()).hexdigest()}.bin" for key in plugins_by_key
        }
        self._saved = {key: plugin for key, plugin in self._saved.items() if key in plugins_by_key}
        for path in set(self._directory.glob("*")) - set(paths.values()):
            path.unlink()
        for key, plugin in plugins_by_key.items():
            if self._saved.get(key) is not plugin:
                _plugin_file(paths[key]).write(plugin)
                self._saved[key] = plugin


def _plugin_file(path: Path) -> SavedFile[FetchedPlugin]:
    return msgpack_file(path, FetchedPlugin, checksum=True)
