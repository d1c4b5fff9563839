# SPDX-License-Identifier: Apache-2.0
"""Keeps the Python names of earlier releases working, from the table in `gtm/aliases.txt`.

gtm's own programs use only current names. They never read the table, and pay nothing for it.
"""

import os
import sys
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gtm.compat.imports import AliasFinder

SUPPORTED = (
    "gtm.dns.alias:Outside",
    "gtm.dns.answer:Secrets",
    "gtm.dns.client_map:Geography",
    "gtm.dns.clients:IPAddress",
    "gtm.dns.compiled:AnswerTable",
    "gtm.dns.service_dns:ServiceDns",
    "gtm.dns.zonefile:Include",
    "gtm.model.document.client_map:ClientMapSpec",
    "gtm.model.fact:LedgerWrite",
)
"""Released paths of types that the supported Python API takes or returns. They never warn."""

_POLICY = ("gtm.xds.deprecated:to_policy", "gtm.xds.deprecated:to_service")
_POLICIES = ("gtm.xds.deprecated:to_policies", "gtm.xds.deprecated:to_services")
CONVERSIONS = {
    "gtm.xds.translator.service_imports:Imports": {"policies": _POLICIES},
    "gtm.xds.translator.service_parts:ServiceParts": {"policy": _POLICY, "written": _POLICY},
}
"""By current class and old name: the functions that convert a field to its released type, and back."""

OWN_PACKAGES = ("gtm", "gtm_agent")

_TABLE = os.path.join(os.path.dirname(os.path.dirname(__file__)), "aliases.txt")


def is_own_program(arguments: Sequence[str]) -> bool:
    """Return whether an interpreter's command line starts one of gtm's commands or modules."""
    match arguments:
        case [_, "-m", module, *_]:
            return module.partition(".")[0] in OWN_PACKAGES
        case [_, script, *_]:
            return os.path.basename(script) in ("gtm", "gtm-agent", "gtm-hook")
    return False


def read_aliases() -> dict[str, str]:
    """Return the current path of each released path."""
    with open(_TABLE, encoding="utf-8") as table:
        return dict(row.split() for row in table if not row.startswith("#"))


def install(aliases: Mapping[str, str], supported: Collection[str] = ()) -> "AliasFinder":
    """Resolve `aliases` in all later imports. The `module:name` paths in `supported` do not warn."""
    from gtm.compat.imports import AliasFinder

    finder = AliasFinder(aliases, supported)
    sys.meta_path.insert(0, finder)
    return finder


def __getattr__(name: str) -> object:
    """Export `AliasFinder`. This package loads before the table, so it cannot have a row there."""
    if name != "AliasFinder":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from gtm.compat.imports import AliasFinder

    return AliasFinder
