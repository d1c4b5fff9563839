# SPDX-License-Identifier: Apache-2.0
"""Lets the users of the gateway and the DNS node read the files that their own settings name.

gtm-users.service runs this as the user `gtm`, who stays the files' owner and can therefore renew them. It
does not run as root, so a symlink cannot make it change another user's file.
"""

import os
import shutil
import stat
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import yaml
from pydantic import BaseModel

from gtm.identity.key_files import DNS_GROUP, GATEWAY_GROUP, has_service_group
from gtm.manager.settings import ManagerSettings
from gtm.model.errors import ConfigError
from gtm.settings.load import load_settings

_SETTINGS = Path("/etc/gtm")


def _main() -> int:
    failed = False
    readers: list[tuple[Path, str, Callable[[Path], Iterator[Path]]]] = [
        (_SETTINGS / "dns.yaml", DNS_GROUP, _dns_paths),
        (_SETTINGS / "envoy.json", GATEWAY_GROUP, _envoy_paths),
    ]
    for settings_file, group, read_paths in readers:
        try:
            if settings_file.exists():
                for path in [settings_file, *read_paths(settings_file)]:
                    _share(path, group)
        except (ConfigError, OSError, ValueError, yaml.YAMLError) as error:
            sys.stderr.write(f"error: the user {group} may be unable to read its files: {error}\n")
            failed = True
    return int(failed)


def _dns_paths(settings_file: Path) -> Iterator[Path]:
    settings = load_settings(ManagerSettings, settings_file, os.environ)
    # systemd gives the state directory to the unit's user.
    yield from (path for path in _setting_paths(settings) if path != settings.state_dir)
    if settings.checks.secrets_dir:
        # A check may name a file in a subdirectory, but not behind a symlink that leaves the directory.
        yield from (Path(directory) for directory, _, _ in os.walk(settings.checks.secrets_dir))


def _setting_paths(value: object) -> Iterator[Path]:
    if isinstance(value, Path):
        yield value
    elif isinstance(value, BaseModel):
        yield from _setting_paths([getattr(value, name) for name in type(value).model_fields])
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _setting_paths(item)


def _envoy_paths(config_file: Path) -> Iterator[Path]:
    """Yield the files that a bootstrap or an SDS file names, and the directories that Envoy watches."""
    for field, path in _envoy_references(yaml.safe_load(config_file.read_bytes())):
        yield path
        if field == "path_config_source":
            yield path.parent
            yield from _envoy_paths(path)


def _envoy_references(value: object, field: str = "") -> Iterator[tuple[str, Path]]:
    if isinstance(value, list):
        for item in value:
            yield from _envoy_references(item, field)
    elif isinstance(value, dict):
        for key, item in value.items():
            if key == "filename" or (key == "path" and field in {"path_config_source", "watched_directory"}):
                yield field, Path(item)
            else:
                yield from _envoy_references(item, key)


def _share(path: Path, group: str) -> None:
    """Share a file, or a directory with its files. Its subdirectories may hold other identities."""
    target = Path(os.path.realpath(path))
    for parent in filter(_is_own, {*path.parents, *target.parents}):
        _allow_traversal(parent, group)
    if _is_own(target):
        # With the set-group-ID bit, later files such as new DNSSEC keys get the group too.
        _grant(target, group, stat.S_IRGRP | (stat.S_IXGRP | stat.S_ISGID if target.is_dir() else 0))
    if target.is_dir():
        for entry in filter(Path.is_file, target.iterdir()):
            _share(entry, group)


def _allow_traversal(directory: Path, group: str) -> None:
    status = directory.stat()
    # Both users are also in the group gtm.
    if status.st_mode & stat.S_IXOTH or (status.st_mode & stat.S_IXGRP and status.st_gid == os.getegid()):
        return
    if has_service_group(status) and directory.group() != group:
        directory.chmod(stat.S_IMODE(status.st_mode) | stat.S_IXOTH)  # Both users need it.
    else:
        _grant(directory, group, stat.S_IXGRP)


def _is_own(path: Path) -> bool:
    return path.exists() and path.stat().st_uid == os.geteuid()


def _grant(path: Path, group: str, permissions: int) -> None:
    shutil.chown(path, group=group)
    path.chmod(stat.S_IMODE(path.stat().st_mode) | permissions)


if __name__ == "__main__":
    sys.exit(_main())
