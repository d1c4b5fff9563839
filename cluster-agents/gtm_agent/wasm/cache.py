# SPDX-License-Identifier: Apache-2.0
"""Stores each plugin's last fetched module with its settings, so that a restart needs no registry."""

import hashlib
from collections.abc import Mapping
from pathlib import Path

import msgspec
import structlog

from gtm.runtime.files.atomic import replace_file
from gtm.xds.resources.http_filters.wasm import PluginSettings

_log = structlog.get_logger()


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
            try:
                data = path.read_bytes()
                if hashlib.sha256(data[32:]).digest() != data[:32]:
                    raise ValueError("checksum mismatch")
                plugin = msgspec.msgpack.decode(data[32:], type=FetchedPlugin)
            except (OSError, ValueError) as error:
                _log.error("cached_wasm_module_unreadable", path=str(path), reason=str(error))
            else:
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
                body = msgspec.msgpack.encode(plugin)
                self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                replace_file(paths[key], hashlib.sha256(body).digest() + body, 0o600)
                self._saved[key] = plugin
