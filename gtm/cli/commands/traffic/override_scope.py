# SPDX-License-Identifier: Apache-2.0
"""Selects the overrides that a command ends. An override's scope is one service, or the whole cluster."""

import sys
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.cli.names import resolve_service
from gtm.cli.output import invalid_value, print_stderr
from gtm.cli.prompt import ask_yes_or_no
from gtm.model.errors import ConfigError, GtmError
from gtm.model.override import is_address_or_host_name
from gtm.model.syntax.target_address import canonical_ip_or_host_name
from gtm.model.view_rows import OverrideRow


@dataclass(frozen=True, slots=True)
class ScopeOptions:
    """The values of --service, --namespace and --cluster-wide."""

    services: Sequence[str]
    namespace: str
    cluster_wide: bool

    def __post_init__(self) -> None:
        if self.services and self.cluster_wide:
            raise ConfigError(["--cluster-wide: cannot be combined with --service"])
        if self.namespace and not self.services:
            raise ConfigError(["--namespace: requires --service"])

    async def resolve(self, client: ApiClient) -> list[str]:
        """Return the named scopes as overrides store them, where '' is the whole cluster."""
        if self.cluster_wide:
            return [""]
        return [str(await resolve_service(client, name, self.namespace)) for name in self.services]


async def fetch_overrides(
    client: ApiClient, clusters_or_addresses: Iterable[str], *, must_be_current: bool = False
) -> list[OverrideRow]:
    """Return the overrides of these clusters or addresses."""
    with invalid_value("ADDRESS"):
        subjects = {
            canonical_ip_or_host_name(name) if is_address_or_host_name(name) else name
            for name in clusters_or_addresses
        }
    read = client.get_current if must_be_current else client.get
    overrides = decode(list[OverrideRow], await read("overrides"))
    return [override for override in overrides if override.cluster in subjects]


def _describe(override: OverrideRow) -> str:
    scope = override.service or "all services"
    return f"{override.action} of {override.cluster} for {scope} (by {override.owner}: {override.reason!r})"


def ids_in_scopes(cluster: str, overrides: Sequence[OverrideRow], scopes: Collection[str]) -> list[str]:
    """Return the IDs of the overrides with these scopes. Raises ConfigError if a scope has none."""
    if missing := sorted(set(scopes) - {override.service for override in overrides}):
        names = ", ".join(scope or "the whole cluster" for scope in missing)
        others = [f"there is a {_describe(override)}" for override in overrides]
        raise ConfigError(
            [f"{cluster}: no such override is set for {names}; see `gtm override list`", *others]
        )
    return [override.id for override in overrides if override.service in scopes]


async def request_removal(
    client: ApiClient, request: dict[str, object], overrides: Sequence[OverrideRow], scopes: Sequence[str]
) -> dict[str, object]:
    """Remove those of `overrides` that have these scopes, or all of them. Return the response."""
    # With IDs, the request cannot end an override that was set while the operator read the question.
    ids = [override.id for override in overrides]
    try:
        ids = ids_in_scopes(str(request["cluster"]), overrides, scopes) if scopes else ids
    except ConfigError:
        if client.scheme == "http":  # A peer of `gtm up` may still have one.
            with suppress(ConfigError):
                return dict(await client.delete("overrides", {**request, "scopes": scopes}))
        raise
    return dict(await client.delete("overrides", {"ids": ids, **request}))


def confirm_several_scopes(overrides: Sequence[OverrideRow]) -> None:
    """At a terminal, ask before overrides of several scopes end. Raises GtmError if the operator declines."""
    active = [override for override in overrides if override.remaining_s != 0]
    if len({override.service for override in active}) < 2 or not sys.stdin.isatty():
        return
    for override in active:
        print_stderr(f"this ends the {_describe(override)}")
    if not ask_yes_or_no(f"End all {len(active)} overrides?"):
        raise GtmError("Nothing was changed. --cluster-wide keeps the overrides of single services.")


def describe_removal(overrides: Sequence[OverrideRow], removed_ids: Collection[str]) -> list[str]:
    """Return a line for each override that has ended, and then for each that stays in effect."""
    ended = [override for override in overrides if override.id in removed_ids]
    kept = [override for override in overrides if override not in ended and override.remaining_s != 0]
    return [
        *(f"ended: {_describe(override)}" for override in ended),
        *(f"still set: {_describe(override)}" for override in kept),
    ]
