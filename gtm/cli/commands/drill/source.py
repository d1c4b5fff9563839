# SPDX-License-Identifier: Apache-2.0
"""The options with which `gtm drill plan` and `gtm drill run` build a scenario instead of reading one."""

import os
import shlex
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from gtm.api.client import ApiClient
from gtm.api.decoding import decode
from gtm.cli.output import print_stderr
from gtm.model.errors import ConfigError
from gtm.model.plan import RoutingPlan
from gtm.runtime.files.pem import read_pem
lazy from gtm.drill.clients.network import open_client_network
lazy from gtm.drill.clients.probed_services import host_of, service_of_host
lazy from gtm.drill.clients.secret_rules import secret_files
lazy from gtm.drill.scenarios.url_options import UrlOptions, split_scope
lazy from gtm.drill.scenarios.without_site import drill_without
lazy from gtm.model.document import GlobalService
lazy from gtm.model.document.drill_plan import DrillPlanSpec, HttpProvider
lazy from gtm.model.document.health_check import require_ca_certificates

_MAX_CA_LENGTH = 65_536
"""The limit of a probe's `tls.ca`."""

WithoutOption = Annotated[
    str,
    typer.Option(
        "--without", metavar="SITE", help="Drain this site in two steps, instead of using a scenario."
    ),
]
ServicesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--service",
        metavar="NAMESPACE/NAME",
        help="With --without, drain only this service. Repeatable. The default is all services.",
    ),
]
UrlsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--url",
        metavar="URL",
        help="With --without, a page that must keep responding. Give one for each service that moves. The "
        "default is each service's health check path, which proves less.",
    ),
]
AllowUnprobedOption = Annotated[
    bool, typer.Option("--allow-unprobed", help="Also move the services that no --url requests.")
]
StatusesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--expect-status",
        metavar="[HOST=]LIST",
        help="Statuses of --url, such as 200,301 or 2xx. The default is 200-206.",
    ),
]
BodiesOption = Annotated[
    list[str] | None,
    typer.Option("--expect-body", metavar="[HOST=]TEXT", help="Text that the body of --url must contain."),
]
SecretHeadersOption = Annotated[
    list[str] | None,
    typer.Option(
        "--secret-header",
        metavar="[HOST=]HEADER",
        help="A header of --url from a file, such as 'Authorization: Bearer @FILE'. Repeatable.",
    ),
]
CaFileOption = Annotated[
    Path | None,
    typer.Option(
        "--ca-file", metavar="FILE", help="CA certificates for --url to trust instead of the system's."
    ),
]
SecretsDirOption = Annotated[
    Path | None,
    typer.Option(
        "--secrets-dir", metavar="DIR", help="Directory of the files that probes and health checks name."
    ),
]
RateOption = Annotated[
    float | None,
    typer.Option(
        "--rate",
        min=0.5,
        max=50,
        metavar="N",
        help="With --without, requests per second of all probes together. The default is 8.",
    ),
]


def require_one_source(scenario: str, site: str, services: Sequence[str], urls: Sequence[str]) -> None:
    """Raise ConfigError unless the arguments name either a scenario or a site."""
    if scenario and site:
        raise ConfigError([f"--without: builds its own scenario; give either it or {scenario}"])
    if not site and (services or urls):
        option = "--service" if services else "--url"
        raise ConfigError([f"{option}: requires --without; a scenario names its own services and probes"])
    if not scenario and not site:
        raise ConfigError(["give a scenario, or a site to drain with --without SITE"])


@dataclass(frozen=True, slots=True)
class ProbeFlags:
    """The options that shape the probes of `--without`."""

    statuses: Sequence[str] | None = None
    bodies: Sequence[str] | None = None
    secret_headers: Sequence[str] | None = None
    ca_file: Path | None = None
    secrets_dir: Path | None = None
    rate: float | None = None
    allow_unprobed: bool = False

    def check(self, site: str, urls: Sequence[str]) -> None:
        """Raise ConfigError for an option that would have no effect."""
        needs = [
            ("--expect-status", self.statuses, "--url", urls),
            ("--expect-body", self.bodies, "--url", urls),
            ("--secret-header", self.secret_headers, "--url", urls),
            ("--allow-unprobed", self.allow_unprobed, "--url", urls),
            ("--ca-file", self.ca_file, "--without; a scenario has tls.ca", site),
            ("--rate", self.rate, "--without; a scenario has requestsPerSecond", site),
        ]
        if errors := [
            f"{name}: requires {other}" for name, value, other, given in needs if value and not given
        ]:
            raise ConfigError(errors)

    def secret_files(self, urls: Sequence[str]) -> tuple[Path | None, list[str]]:
        """Return the directory that probes may read, and the headers with file names relative to it."""
        headers = list(self.secret_headers or ())
        parts = [
            (scope, *rest.partition("@")) for scope, rest in (split_scope(text, urls) for text in headers)
        ]
        if self.secrets_dir or not parts or not all(part[-1] for part in parts):
            return self.secrets_dir, headers
        paths = [Path(part[-1]).expanduser().absolute() for part in parts]
        directory = Path(os.path.commonpath([path.parent for path in paths]))
        pairs = zip(parts, paths, strict=True)
        return directory, ["".join(part[:-1]) + str(path.relative_to(directory)) for part, path in pairs]


async def build_scenario(
    client: ApiClient,
    site: str,
    services: Sequence[str],
    urls: Sequence[str],
    flags: ProbeFlags | None = None,
) -> str:
    """Return the text of a scenario that drains `site`. Warn about the services that it cannot probe."""
    flags = flags or ProbeFlags()
    plan = decode(RoutingPlan, await client.get("plan"))
    rows = await client.get("documents", kind="GlobalService", implied="true")
    specs = {str(service.service): service.spec for service in map(GlobalService.model_validate, rows)}
    options = UrlOptions(
        statuses=flags.statuses or (),
        bodies=flags.bodies or (),
        secret_headers=flags.secret_files(urls)[1],
        ca=_read_ca(flags.ca_file) if flags.ca_file else None,
        requests_per_second=flags.rate,
        accepts_unprobed=flags.allow_unprobed,
        has_check_secrets=flags.secrets_dir is not None,
        aliases=await _aliases(plan, urls),
        command=shlex.join(["gtm", *sys.argv[1:]]) if "drill" in sys.argv else "",
    )
    drill = drill_without(site, plan, specs, services, urls, trusted_cas=_trusted_cas(), options=options)
    for note in drill.notes:
        print_stderr(f"{note} Use --url to probe a page.")
    for name in [] if services else plan.services_bound_to([site]):
        print_stderr(f"{name} is bound to {site}, so it stays there and is not tested.")
    return drill.as_yaml()


def require_secrets_dir(spec: DrillPlanSpec, secrets_dir: Path | None) -> None:
    """Raise ConfigError if a scenario names a file, but the user has not said which ones it may read."""
    providers = (each.provider for each in spec.steady_state_hypothesis.probes)
    names = [name for each in providers if isinstance(each, HttpProvider) for name in secret_files(each)]
    if names and secrets_dir is None:
        raise ConfigError([f"--secrets-dir: is required, because a probe reads the file {names[0]}"])


async def _aliases(plan: RoutingPlan, urls: Sequence[str]) -> dict[str, list[str]]:
    """Return the CNAME chain of each host that is no service's."""
    hosts = {host for host in map(host_of, urls) if host and not service_of_host(plan, host)}
    async with open_client_network() as network:
        return {host: await network.canonical_names(host) for host in hosts}


def _read_ca(path: Path) -> str:
    try:
        text = require_ca_certificates(read_pem(path).decode())
    except OSError as error:
        raise ConfigError([f"--ca-file {path}: {error.strerror}"]) from None
    except ValueError as error:
        raise ConfigError([f"--ca-file {path}: {error}"]) from None
    if len(text) > _MAX_CA_LENGTH:
        problem = (
            f"--ca-file {path}: is over {_MAX_CA_LENGTH // 1024} KiB, which a scenario cannot hold. "
            "Give only your private CA, or omit --ca-file to trust the system's CAs or those in SSL_CERT_FILE"
        )
        raise ConfigError([problem])
    return text


def _trusted_cas() -> str:
    """Return the text of SSL_CERT_FILE. Like OpenSSL, ignore a file that cannot be read."""
    try:
        return read_pem(Path(os.environ["SSL_CERT_FILE"])).decode()
    except KeyError, OSError:
        return ""
