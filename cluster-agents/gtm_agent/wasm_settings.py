# SPDX-License-Identifier: Apache-2.0
"""Defines the `wasm` section of `agent.yaml`, which limits the sources and sizes of Wasm modules."""

from pydantic import Field

from gtm.model.syntax.quantity import Duration
from gtm.settings.base import SettingsPart
from gtm.settings.sections import SettingsRelativePath


class WasmSettings(SettingsPart):
    """Limits on the modules of WasmPlugins. Downloads must also be inside `checks.allowed_networks`."""

    modules_dir: SettingsRelativePath | None = None
    """Directory of the modules that `file://` URLs may name. By default, plugins can read no file."""
    ca_file: SettingsRelativePath | None = None
    """CA certificates for servers and registries, in addition to the system's."""
    max_module_bytes: int = Field(16 << 20, gt=0)
    """Largest module or image layer."""
    max_cache_bytes: int = Field(64 << 20, gt=0)
    """Largest total size of all plugins' modules. The agent keeps them in memory and in `state_dir`."""
    timeout: Duration = Field(30.0, gt=0)
    """Time limit for one attempt to fetch a module."""
