# SPDX-License-Identifier: Apache-2.0
"""Decides whether a manager may read a probe's secret files. Pure.

A scenario's author cannot read those files. So a probe may use them only as the service's health check does.
"""

from collections.abc import Collection, Sequence

from gtm.drill.clients.probed_services import host_of
from gtm.model.document.drill_plan import HttpProvider
from gtm.model.document.health_check import HealthCheck


def secret_files(provider: HttpProvider) -> list[str]:
    """Return the files that a probe reads."""
    names = [header.value_file for header in provider.secret_headers or ()]
    return [*names, provider.tls.ca_file] if provider.tls and provider.tls.ca_file else names


def manager_rejection(provider: HttpProvider, service: str, checks: Sequence[HealthCheck]) -> str:
    """Return why a manager must not run a probe. `service` is empty if DNS does not steer its URL."""
    if not secret_files(provider):
        return ""
    if not service:
        return "it names a secret file, but its URL has no host of a service"
    header_files = {header.value_file for check in checks for header in check.headers}
    foreign = [
        each.value_file for each in provider.secret_headers or () if each.value_file not in header_files
    ]
    ca_file = provider.tls.ca_file if provider.tls else None
    if ca_file and not any(check.tls and check.tls.ca_file == ca_file for check in checks):
        foreign.append(ca_file)
    if foreign:
        return f"the health check of {service} does not use the secret file {foreign[0]} in this way"
    if not provider.secret_headers:
        return ""
    sent = {each.value_file for each in provider.secret_headers}
    checks = [check for check in checks if sent <= {header.value_file for header in check.headers}]
    if not checks:
        return f"no health check of {service} sends these secret files together"
    if not provider.url.startswith("https://") and all(check.uses_tls for check in checks):
        return f"the health check of {service} sends its secret only over TLS"
    # Other services may share an address, and the Host header would choose among them.
    if not _sends_only(
        provider, {host_of(provider.url), *(host_of(f"//{each.host}") for each in checks if each.host)}
    ):
        return f"its Host header is neither its URL's host nor that of the health check of {service}"
    return ""


def _sends_only(provider: HttpProvider, hosts: Collection[str]) -> bool:
    values = (value for name, value in provider.headers.items() if name.strip().lower() == "host")
    return all("@" not in value and host_of(f"//{value}") in hosts for value in values)
