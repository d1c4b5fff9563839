# SPDX-License-Identifier: Apache-2.0
"""Defines the `hooks` section of `agent.yaml`."""

from gtm.settings.base import SettingsPart
from gtm.settings.sections import SettingsRelativePath


class HookSettings(SettingsPart):
    """Hooks are CronJobs with a Kubernetes source, and systemd units otherwise. Neither needs a setting."""

    process_dir: SettingsRelativePath | None = None
    """For labs: run the scripts `NAMESPACE/NAME` in this directory instead, with the agent's privileges."""
