# SPDX-License-Identifier: Apache-2.0
"""Moves the Gateway fields that restrict clients into an annotation, so that gateways obey them. Pure.

The loader cannot reject them, because another controller may be the only one that serves the Gateway.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import deepcopy
from ipaddress import ip_address

from gtm.model.document.gateway_restrictions import (
    CLIENT_CIPHERS,
    CLIENT_CURVES,
    HTTPS_REDIRECT,
    RESTRICTIONS,
)
from gtm.model.syntax.ip_prefix import is_address
from gtm.settings.validation_errors import FieldError, render_path
from gtm.settings.yaml_parser import Path, Raw


def is_specific_address(bind: Raw) -> bool:
    """Return whether a `bind` value names anything but all addresses."""
    return bool(bind) and not (is_address(str(bind)) and ip_address(str(bind)).is_unspecified)


def _omits_any(accepted: Sequence[str]) -> Callable[[Raw], bool]:
    return lambda value: not isinstance(value, list) or any(name not in value for name in accepted)


RESTRICTING_FIELDS: Mapping[tuple[str, ...], Callable[[Raw], bool]] = {
    ("servers", "bind"): is_specific_address,
    ("servers", "tls", HTTPS_REDIRECT): bool,
    ("servers", "tls", "minProtocolVersion"): lambda version: (
        version not in ("TLS_AUTO", "TLSV1_0", "TLSV1_1", "TLSV1_2")
    ),
    ("servers", "tls", "cipherSuites"): _omits_any(CLIENT_CIPHERS),
    ("servers", "tls", "ecdhCurves"): _omits_any(CLIENT_CURVES),
    ("listeners", "tls", "options"): bool,
}
"""Whether a field's non-empty value admits fewer clients than the public listener does."""


def record_restrictions(gateway_manifest: dict[str, Raw]) -> tuple[dict[str, Raw], list[FieldError]]:
    """Return the Gateway with its restrictions in the annotation, and a warning for each that denies all."""
    manifest = deepcopy(gateway_manifest)
    paths = list(_pop_restrictions(manifest.get("spec")))
    metadata = manifest.get("metadata")
    if paths and isinstance(metadata, dict):
        annotations = metadata.get("annotations") or {}
        if isinstance(annotations, dict):
            metadata["annotations"] = {**annotations, RESTRICTIONS: ",".join(map(render_path, paths))}
    return manifest, [
        FieldError(
            field_path=path,
            reason="can't be enforced, so gtm's gateways deny the hosts that rely on it",
            fix_hint="remove it, unless only another controller serves this Gateway",
        )
        for path in paths
        if path[-1] != HTTPS_REDIRECT
    ]


def _pop_restrictions(spec: Raw) -> Iterator[Path]:
    for (list_name, *parents, name), is_restricting in RESTRICTING_FIELDS.items():
        listeners = spec.get(list_name) if isinstance(spec, dict) else None
        for index, section in enumerate(listeners if isinstance(listeners, list) else ()):
            owner = section.get(parents[0]) if parents and isinstance(section, dict) else section
            if isinstance(owner, dict) and owner.get(name) and is_restricting(owner[name]):
                del owner[name]
                yield "spec", list_name, index, *parents, name
