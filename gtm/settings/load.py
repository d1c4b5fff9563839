# SPDX-License-Identifier: Apache-2.0
"""Merges a settings file, `GTM_…` variables and flags into one typed tree, tracking each value's origin.

Precedence, lowest first: default, file, environment, flags. `GTM_DNS__WORKERS=2` sets `dns.workers`. A value
that starts with `[` or `{` is parsed as YAML, and others are used literally. Other programs also use the
prefix `GTM_`, so an unknown variable is an error only inside a known section. Files that settings refer to
are not read here; `check_files` only checks that they are readable.
"""

import difflib
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import structlog
from pydantic import BaseModel, ValidationError

from gtm.identity.key_files import require_private
from gtm.model.errors import ConfigError
from gtm.runtime.files.encoding import read_text
from gtm.settings import yaml_parser
from gtm.settings.validation_errors import (
    FieldError,
    explain_validation_error,
    known_keys,
    render_path,
    suggest_name,
)
from gtm.settings.yaml_parser import Raw
from gtm.settings.yaml_writer import dump_yaml

_log = structlog.get_logger()


VARIABLE_PREFIX = "GTM_"
NOT_SETTINGS = frozenset(
    {"GTM_API", "GTM_API_URL", "GTM_CONFIG", "GTM_IDENTITY", "GTM_LAB", "GTM_OUTPUT", "GTM_TOKEN_FILE"}
)
"""Variables that belong to the CLI and are not process settings."""
_HOOK_VARIABLES = frozenset(
    VARIABLE_PREFIX + name
    for name in ("HOOK_ROLE", "NAMESPACE", "PLAN", "SERVICE", "SITE", "FROM", "TO", "FENCED", "DEMOTE_OUTPUT")
)
"""Variables that gtm gives to hooks, which may run gtm's commands."""
_MIN_SIMILARITY = 0.75
"""A lower limit would suggest a setting for most short names, which belong to other programs."""
_SERVICE_LINK = re.compile(
    r"^[A-Z0-9]+(_[A-Z0-9]+)*_(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9]+)*|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$"
)
"""Matches the variables that Kubernetes injects into pods for a Service whose name starts with `gtm`."""


class SettingOrigin(StrEnum):
    """Where a value came from."""

    DEFAULT = "default"
    FILE = "file"
    ENVIRONMENT = "environment"
    FLAG = "flag"


@dataclass(frozen=True, slots=True, kw_only=True)
class ShownSetting:
    """One setting, formatted as in the file, and its origin."""

    path: str
    value: str
    origin: SettingOrigin
    origin_name: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadedSettings[Model: BaseModel]:
    """A settings tree and, by path, the origin of every value and section that is not a default."""

    settings: Model
    origin_by_path: Mapping[tuple[str, ...], tuple[SettingOrigin, str]]

    def show(self) -> tuple[ShownSetting, ...]:
        """Return every setting in order. Secrets are kept in separate files, so none is included."""
        return tuple(
            _flatten_settings(self.settings.model_dump(mode="json", by_alias=True), (), self.origin_by_path)
        )


def load_settings[Model: BaseModel](
    model: type[Model],
    path: Path | None,
    environment_variables: Mapping[str, str],
    *,
    flag_values_by_path: Mapping[str, Raw] | None = None,
) -> Model:
    """Load the settings. Raises ConfigError with every error in the file, environment and flags."""
    return load_with_origins(
        model, path, environment_variables, flag_values_by_path=flag_values_by_path
    ).settings


def load_with_origins[Model: BaseModel](
    model: type[Model],
    path: Path | None,
    environment_variables: Mapping[str, str],
    *,
    flag_values_by_path: Mapping[str, Raw] | None = None,
) -> LoadedSettings[Model]:
    """Load the settings and their origins. The flags map dotted paths (`dns.workers`) to values or None.
    `path` is None if there is no file.

    Raises ConfigError with every error in the file, environment and flags.
    """
    merged, lines = _read_settings_file(path) if path else ({}, {})
    errors: list[str] = []
    origins: dict[tuple[str, ...], tuple[SettingOrigin, str]] = {}
    _record_origins(merged, (), (SettingOrigin.FILE, str(path)), origins)
    for name, text in sorted(environment_variables.items()):
        if not _may_be_setting(name, text) or _reason_to_ignore(model, name, text):
            continue
        keys = _setting_path(name)
        problem = _unknown_variable_error(model, keys, name) or _set_value(
            merged, keys, text, (SettingOrigin.ENVIRONMENT, name), origins
        )
        if problem:
            errors.append(problem)
    for dotted_path, value in (flag_values_by_path or {}).items():
        if value is not None:
            problem = _set_value(
                merged, tuple(dotted_path.split(".")), value, (SettingOrigin.FLAG, dotted_path), origins
            )
            if problem:
                errors.append(problem)
    try:
        settings = model.model_validate(merged, context={"folder": path.absolute().parent if path else None})
    except ValidationError as error:
        validation_errors = [
            _error_with_location(field_error, path or Path("settings"), lines, origins)
            for field_error in explain_validation_error(error, model, merged)
        ]
        raise ConfigError([*errors, *validation_errors]) from None
    if errors:
        raise ConfigError(errors)
    return LoadedSettings(settings=settings, origin_by_path=origins)


def ignored_variable_warnings(model: type[BaseModel], environment_variables: Mapping[str, str]) -> list[str]:
    """Return a warning for each unknown `GTM_…` variable. Values are left out, because they may be secret."""
    return [
        f"environment variable {name!a} is ignored: {reason}"
        for name, text in sorted(environment_variables.items())
        if _may_be_setting(name, text) and (reason := _reason_to_ignore(model, name, text))
    ]


def log_ignored_variables(model: type[BaseModel], environment_variables: Mapping[str, str]) -> None:
    """Call this after `configure_logging`, because structlog writes to standard output until then."""
    for warning in ignored_variable_warnings(model, environment_variables):
        _log.warning("variable_ignored", reason=warning)


def check_files(settings: BaseModel, setting_path_prefix: str = "settings") -> tuple[str, ...]:
    """Return errors for certificate, key and password files that are missing, unreadable or not private."""
    return tuple(_section_file_errors(settings, setting_path_prefix))


def _section_file_errors(section: BaseModel, section_path: str) -> list[str]:
    errors: list[str] = []
    for name in type(section).model_fields:
        value = getattr(section, name)
        items = value if isinstance(value, tuple) else (value,)
        for index, item in enumerate(items):
            path = f"{section_path}.{name}" + (f"[{index}]" if isinstance(value, tuple) else "")
            if isinstance(item, BaseModel):
                errors += _section_file_errors(item, path)
            elif isinstance(item, Path) and (
                name in {"ca", "certificate", "key"} or name.endswith(("_file", "_key"))
            ):
                secret = name in {"key", "password_file"} or name.endswith("_key")
                errors += _file_errors(path, item, is_secret=secret)
    return errors


def _file_errors(setting_path: str, path: Path, *, is_secret: bool) -> list[str]:
    denied = (
        f"{setting_path}: {path}: Permission denied (let the process's user read the file and enter its "
        "directories; with `gtm site`, put it under /etc/gtm, readable by the user gtm)"
    )
    try:
        path.stat()
    except PermissionError:
        return [denied]
    except OSError as error:
        return [f"{setting_path}: {path}: {error.strerror} (create the file or fix the path)"]
    if not os.access(path, os.R_OK):
        return [denied]
    if not is_secret:
        return []
    try:
        require_private(path, 0o600)
    except ConfigError as error:
        return [f"{setting_path}: {message}" for message in error.faults]
    return []


def _read_settings_file(path: Path) -> tuple[dict[str, Raw], Mapping[yaml_parser.Path, int]]:
    try:
        content = read_text(path)
    except OSError as error:
        raise ConfigError([f"{path}: {error.strerror} (specify a readable file)"]) from error
    except UnicodeDecodeError as error:
        raise ConfigError([f"{path}: is not UTF-8 text: {error.reason} at byte {error.start}"]) from error
    documents, parse_errors = yaml_parser.parse_yaml_or_json(content)
    if parse_errors:
        raise ConfigError([_describe_parse_error(path, parse_error) for parse_error in parse_errors])
    if len(documents) > 1:
        raise ConfigError([f"{path}:{documents[1].first_line}: contains several documents (keep one)"])
    if not documents:
        return {}, {}
    value = documents[0].value
    if not isinstance(value, dict):
        raise ConfigError([f"{path}: is not a mapping (write `key: value` lines)"])
    return value, documents[0].line_by_path


def _describe_parse_error(path: Path, error: yaml_parser.TextParseError) -> str:
    location = f"{path}:{error.line}" if error.line else str(path)
    return f"{location}: {error.reason} ({error.fix_hint})"


def _may_be_setting(variable_name: str, variable_value: str) -> bool:
    if variable_name == "GTM_ETCD":  # a mapping sets the `etcd` section; other values are for `--break-glass`
        return variable_value.lstrip().startswith("{")
    return (
        variable_name.startswith(VARIABLE_PREFIX)
        and variable_name not in NOT_SETTINGS | _HOOK_VARIABLES
        and not _SERVICE_LINK.match(variable_name)
    )


def _setting_path(variable_name: str) -> tuple[str, ...]:
    return tuple(variable_name.removeprefix(VARIABLE_PREFIX).lower().split("__"))


def _reason_to_ignore(model: type[BaseModel], variable_name: str, variable_value: str) -> str:
    """Return why a variable probably belongs to another program, or else ''."""
    path = _setting_path(variable_name)
    if path[0] not in known_keys(model, ()):
        close = difflib.get_close_matches("__".join(path), _setting_names(model, ()), 1, _MIN_SIMILARITY)
        hint = f" (did you mean {VARIABLE_PREFIX}{close[0].upper()}?)" if close else ""
        return f"it is not a setting of this process{hint}"
    if len(path) == 1 and known_keys(model, path) and not _is_yaml_collection(variable_value.strip()):
        return f"{path[0]} is a section, and the value is not a YAML mapping or list"
    return ""


def _setting_names(model: type[BaseModel], section: tuple[str, ...]) -> list[str]:
    return [
        name
        for key in known_keys(model, section)
        for name in ("__".join((*section, key)), *_setting_names(model, (*section, key)))
    ]


def _record_origins(
    value: Raw,
    setting_path: tuple[str, ...],
    origin_and_name: tuple[SettingOrigin, str],
    origin_by_path: dict[tuple[str, ...], tuple[SettingOrigin, str]],
) -> None:
    if setting_path:
        origin_by_path[setting_path] = origin_and_name
    if isinstance(value, dict):
        for key, child in value.items():
            _record_origins(child, (*setting_path, key), origin_and_name, origin_by_path)
    elif isinstance(value, list):
        for index, child in enumerate(value):
            _record_origins(child, (*setting_path, str(index)), origin_and_name, origin_by_path)


def _unknown_variable_error(model: type[BaseModel], setting_path: tuple[str, ...], variable_name: str) -> str:
    """Return an error if the variable matches no setting, or else ''."""
    for depth, key in enumerate(setting_path):
        known = known_keys(model, setting_path[:depth])
        if depth and not known:
            return ""  # the model validates keys below a list or a free-form mapping
        if key not in known:
            known_variables = [
                VARIABLE_PREFIX + "__".join((*setting_path[:depth], known_key)).upper() for known_key in known
            ]
            variable = VARIABLE_PREFIX + "__".join(setting_path[: depth + 1]).upper()
            return (
                f"environment {variable_name}: is not a known setting "
                f"({suggest_name(variable, known_variables)})"
            )
    return ""


def _is_yaml_collection(text: str) -> bool:
    """Return whether `text` starts a YAML list or mapping. `[::]` and `[::1]:8080` are IPv6 addresses."""
    return text.startswith(("[", "{")) and not re.fullmatch(r"\[::\]|\[[^\]]+\]:\d+", text)


def _set_value(
    merged_settings: dict[str, Raw],
    setting_path: tuple[str, ...],
    value: Raw,
    origin_and_name: tuple[SettingOrigin, str],
    origin_by_path: dict[tuple[str, ...], tuple[SettingOrigin, str]],
) -> str:
    """Set one value. Return an error if it cannot be parsed or its parent is not a section."""
    if isinstance(value, str) and _is_yaml_collection(value.strip()):
        documents, parse_errors = yaml_parser.parse_yaml_or_json(value)
        if parse_errors:
            return f"{' '.join(origin_and_name)}: {parse_errors[0].reason} ({parse_errors[0].fix_hint})"
        value = documents[0].value if documents else None
    parent = merged_settings
    for depth, key in enumerate(setting_path[:-1]):
        if parent.get(key) is None:
            parent[key] = {}
            origin_by_path[setting_path[: depth + 1]] = origin_and_name
        child = parent[key]
        if not isinstance(child, dict):
            section = ".".join(setting_path[: depth + 1])
            return f"{' '.join(origin_and_name)}: {section} is not a section, so nothing can be set below it"
        parent = child
    parent[setting_path[-1]] = value
    for path in [path for path in origin_by_path if path[: len(setting_path)] == setting_path]:
        del origin_by_path[path]
    _record_origins(value, setting_path, origin_and_name, origin_by_path)
    return ""


def _error_with_location(
    error: FieldError,
    settings_file: Path,
    line_by_path: Mapping[yaml_parser.Path, int],
    origin_by_path: Mapping[tuple[str, ...], tuple[SettingOrigin, str]],
) -> str:
    keys = tuple(str(segment) for segment in error.field_path)
    for depth in range(len(keys), 0, -1):
        origin = origin_by_path.get(keys[:depth])
        if origin:
            if origin[0] is not SettingOrigin.FILE:
                return f"{origin[0]} {origin[1]}: {error}"
            line = line_by_path.get(error.field_path[:depth])
            return f"{settings_file}{f':{line}' if line else ''}: {error}"
    return f"{settings_file}: {error}"


def _flatten_settings(
    value: Raw,
    setting_path: tuple[str, ...],
    origin_by_path: Mapping[tuple[str, ...], tuple[SettingOrigin, str]],
) -> list[ShownSetting]:
    if isinstance(value, dict) and value:
        return [
            setting
            for key, child in value.items()
            for setting in _flatten_settings(child, (*setting_path, key), origin_by_path)
        ]
    origin = (SettingOrigin.DEFAULT, "")
    for depth in range(len(setting_path), 0, -1):
        if setting_path[:depth] in origin_by_path:
            # Values that a section omits are still defaults, even if the section was set.
            if depth == len(setting_path):
                origin = origin_by_path[setting_path]
            break
    yaml_text = dump_yaml(value, flow_style=True, width=10_000).strip()
    return [
        ShownSetting(
            path=render_path(setting_path),
            value=yaml_text.removesuffix("\n...").strip(),
            origin=origin[0],
            origin_name=origin[1],
        )
    ]
