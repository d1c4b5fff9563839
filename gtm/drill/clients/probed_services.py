# SPDX-License-Identifier: Apache-2.0
"""Finds the service that each `http` probe requests. Pure."""

from collections.abc import Iterator, Mapping
from urllib.parse import urlsplit

from gtm.model.document import DrillPlanSpec
from gtm.model.document.drill_plan import HttpProvider
from gtm.model.plan import RoutingPlan

_MAX_HOSTS = 10
"""The number of one service's hosts that a report lists."""


def steered_probes(plan: RoutingPlan, spec: DrillPlanSpec) -> dict[str, str]:
    """Return the service by probe name, for the probes whose URL has a name that DNS steers."""
    service_by_host = _service_by_host(plan)
    return {
        name: service
        for name, provider in _http_probes(spec)
        if (service := _find(service_by_host, host_of(provider.url)))
        and _find(service_by_host, _host_header(provider)) in ("", service)
    }


def probed_services(plan: RoutingPlan, spec: DrillPlanSpec) -> dict[str, str]:
    """Like `steered_probes`, but also for probes that name their service to a gateway."""
    service_by_host = _service_by_host(plan)
    for service in plan.services:
        namespace, _, name = service.partition("/")
        for suffix in ("global", "svc.clusterset.local"):
            service_by_host.setdefault(f"{name}.{namespace}.{suffix}", service)
    found = {name: _find(service_by_host, _host_header(provider)) for name, provider in _http_probes(spec)}
    return steered_probes(plan, spec) | {name: service for name, service in found.items() if service}


def describe_unrequested_hosts(plan: RoutingPlan, spec: DrillPlanSpec) -> list[str]:
    """Return a sentence for each probed service whose other hosts can fail unnoticed."""
    requested = [_host_header(provider) for _, provider in _http_probes(spec)]
    service_by_host = _service_by_host(plan)
    matched = {next(filter(service_by_host.get, matching_hosts(host)), "") for host in requested}
    sentences = []
    for service in sorted(set(probed_services(plan, spec).values())):
        if hosts := [host for host in plan.services[service].hosts if host not in matched]:
            rest = f" and {len(hosts) - _MAX_HOSTS} more" if len(hosts) > _MAX_HOSTS else ""
            sentences.append(
                f"No probe requests these hosts of {service}: {', '.join(hosts[:_MAX_HOSTS])}{rest}."
            )
    return sentences


def service_of_host(plan: RoutingPlan, host: str) -> str:
    """Return the service that DNS steers `host` to, or an empty string."""
    return _find(_service_by_host(plan), host.lower().removesuffix("."))


def matching_hosts(host: str) -> list[str]:
    """Return the `hosts` entries that match a name. An exact name wins, and then the longest wildcard."""
    labels = host.split(".")
    return [host, *(".".join(["*", *labels[index:]]) for index in range(1, len(labels)))]


def host_of(url: str) -> str:
    """Return a URL's host as DNS knows it, or an empty string if the URL is malformed."""
    try:
        return (urlsplit(url).hostname or "").removesuffix(".").encode("idna").decode()
    except ValueError:
        return ""


def _http_probes(spec: DrillPlanSpec) -> Iterator[tuple[str, HttpProvider]]:
    for probe in spec.steady_state_hypothesis.probes:
        if isinstance(probe.provider, HttpProvider):
            yield probe.name, probe.provider


def _host_header(provider: HttpProvider) -> str:
    values = (f"//{value}" for name, value in provider.headers.items() if name.lower() == "host")
    return host_of(next(values, provider.url))


def _service_by_host(plan: RoutingPlan) -> dict[str, str]:
    return {host: service for service, service_plan in plan.services.items() for host in service_plan.hosts}


def _find(service_by_host: Mapping[str, str], host: str) -> str:
    return next((service_by_host[name] for name in matching_hosts(host) if name in service_by_host), "")
