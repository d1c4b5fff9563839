# SPDX-License-Identifier: Apache-2.0
"""Turns the options that go with `--url` into probes. It does no IO."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pydantic import ValidationError

from gtm.drill.clients.probed_services import host_of
from gtm.drill.scenarios.health_probe import PROBE_MISSES, statuses_in
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.model.document.drill_plan import HttpProvider, ProbePart
from gtm.model.errors import ConfigError
from gtm.settings.validation_errors import explain_validation_error
from gtm.settings.yaml_parser import Raw

_SECRET_HEADER = re.compile(r"(?P<name>[^:= ]+): *(?P<prefix>([^@]*[ =])?)@(?P<valueFile>[^\n]+)")
_DEFAULT_STATUSES = ("200-206",)
"""No redirect, because a site that redirects to its maintenance page has not taken over."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UrlOptions:
    """A status, body or header that starts with `HOST=` or `URL=` applies only there."""

    statuses: Sequence[str] = ()
    bodies: Sequence[str] = ()
    secret_headers: Sequence[str] = ()
    ca: str | None = None
    requests_per_second: float | None = None
    accepts_unprobed: bool = False
    has_check_secrets: bool = False
    """Whether the runner has the health checks' secret files."""
    aliases: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The CNAME chain of each URL's host that is no service's."""
    command: str = ""
    """The command as the user typed it."""


def url_probe(url: str, number: int, urls: Sequence[str], options: UrlOptions) -> ProbePart:
    """Return the probe of one of `urls`. Raises ConfigError, which never repeats a header."""
    own_statuses, common_statuses = _values_for(url, urls, options.statuses)
    own_bodies, common_bodies = _values_for(url, urls, options.bodies)
    own_headers, common_headers = _values_for(url, urls, options.secret_headers)
    bodies = own_bodies or common_bodies
    if len(bodies) > 1:
        raise ConfigError([f"--expect-body: give one text for {url}"])
    headers = [_SECRET_HEADER.fullmatch(text) for text in (*common_headers, *own_headers)]
    if not all(headers):
        raise ConfigError(["--secret-header: must look like 'Authorization: Bearer @FILE'"])
    if common_headers and len(set(map(host_of, urls))) > 1:
        raise ConfigError(
            ["--secret-header: the URLs have several hosts, so start the header with its HOST="]
        )
    statuses = own_statuses or common_statuses or _DEFAULT_STATUSES
    try:
        tolerance = statuses_in(each.strip() for text in statuses for each in text.split(","))
    except ValueError as error:
        raise ConfigError([f"--expect-status: {error}"]) from None
    fields: dict[str, Raw] = {
        "type": "http",
        "url": url,
        "secretHeaders": [{**header.groupdict()} for header in headers if header],
        "tls": {"ca": options.ca} if options.ca and url.startswith("https://") else None,
    }
    fields = {name: value for name, value in fields.items() if value}
    if bodies:
        fields["expectBody"] = bodies[0]
    try:
        provider = HttpProvider.model_validate(fields)
    except ValidationError as error:
        problems = explain_validation_error(error, HttpProvider, fields)
        raise ConfigError([f"--url {url}: {problem}" for problem in problems]) from None
    shown = redact_urls(url)
    name = url if shown == url and len(url) <= 200 else f"{shown[:190]} ({number})"
    return ProbePart(name=name, tolerance=tolerance, misses=PROBE_MISSES, provider=provider)


def split_scope(text: str, urls: Sequence[str]) -> tuple[str, str]:
    """Split off the `URL=` or `HOST=` at the start of an option's value, if it has one."""
    scopes = (f"{scope}=" for scope in (*sorted(urls, key=len, reverse=True), *map(host_of, urls)))
    scope = next(filter(text.startswith, scopes), "")
    return scope, text.removeprefix(scope)


def _values_for(url: str, urls: Sequence[str], texts: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the values for only this URL or its host, and those for all URLs."""
    pairs = [split_scope(text, urls) for text in texts]
    own = [value for scope, value in pairs if scope in (f"{url}=", f"{host_of(url)}=")]
    return own, [value for scope, value in pairs if not scope]
