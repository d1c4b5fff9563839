# SPDX-License-Identifier: Apache-2.0
"""Installs recovery hooks for an agent that has the setting `hooks.process_dir`."""

from pathlib import Path

from gtm.model.hook import DEFAULT_TIMEOUT_S


def install_hook(
    directory: Path, namespace: str, name: str, role: str, script: str, timeout_s: float = DEFAULT_TIMEOUT_S
) -> Path:
    """Write or replace a hook. `script` runs in /bin/sh unless it starts with `#!`."""
    interpreter, _, body = (script if script.startswith("#!") else f"#!/bin/sh\n{script}").partition("\n")
    draft = directory / namespace / f".{name}"
    draft.parent.mkdir(parents=True, exist_ok=True)
    header = f"{interpreter}\n# gtm-hook-role: {role}\n# gtm-hook-timeout: {timeout_s}"
    draft.write_text(f"{header}\n{body}\n", encoding="utf-8")
    draft.chmod(0o755)
    return draft.replace(draft.with_name(name))
