# SPDX-License-Identifier: Apache-2.0
"""Builds the scenario of `gtm drill run --without SITE` from the plan and the services. It does no IO."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import ceil

from yarl import URL

from gtm.drill.clients.plan import wanted_request_rate
from gtm.drill.clients.probed_services import host_of, service_of_host
from gtm.drill.scenarios.health_probe import health_probe
from gtm.drill.scenarios.url_options import UrlOptions, url_probe
from gtm.incidents.wording import abbreviate_names
from gtm.model.document import DrillPlanSpec, GlobalServiceSpec
from gtm.model.document.drill_plan import DAY_S, ProbePart, ServiceProvider
from gtm.model.errors import ConfigError, GuardRefused
from gtm.model.plan import RoutingPlan, ServicePlan
from gtm.settings.validation_errors import suggest_name
from gtm.settings.yaml_writer import dump_yaml

MAX_PROBES = 10
"""All probes share one request rate, and each needs enough requests to show that its traffic moved."""
_MAX_SERVICES = 20
"""The number of faults that a scenario can have."""
_PUBLISH_S = 5
"""The time for a drain to reach the plan and the name servers."""
_OBSERVE_S = 5
"""The shortest time to see requests at the other sites after the last cached answer has expired."""
_MAX_OBSERVE_S = 300
_OBSERVED_REQUESTS = 12
"""In that time, each probe must send this many requests that the drained site would usually have served."""
_RESTORE_MARGIN_S = 60
_MAX_URL_LENGTH = 2000


@dataclass(frozen=True, slots=True, kw_only=True)
class SiteDrill:
    """A scenario, and a sentence for each reason why it sends no request to a service that it moves."""

    spec: DrillPlanSpec
    notes: tuple[str, ...]

    def as_yaml(self) -> str:
        """Return a scenario file. It includes the guards' defaults, because users edit them."""
        fields = self.spec.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_unset=True)
        return dump_yaml(fields, flow_style=None, width=110)


def drill_without(
    site: str,
    plan: RoutingPlan,
    specs: Mapping[str, GlobalServiceSpec],
    services: Sequence[str] = (),
    urls: Sequence[str] = (),
    *,
    trusted_cas: str = "",
    options: UrlOptions | None = None,
) -> SiteDrill:
    """Build a drill that drains `site`, for `services` or else for all of them.

    A service that none of `urls` belongs to is probed at its health check path. Raises ConfigError for wrong
    arguments, and GuardRefused if a drain cannot move a service, or would move one that `urls` overlook.
    `trusted_cas` is the text of SSL_CERT_FILE.
    """
    options = options or UrlOptions()
    services, urls = list(dict.fromkeys(services)), list(dict.fromkeys(urls))
    moved = _moved_services(site, plan, specs, services)
    probed = {_service_of_url(url, plan, site, moved, options) for url in urls}
    if len(urls) > MAX_PROBES:
        raise ConfigError([f"--url: give at most {MAX_PROBES} URLs"])
    probes = [url_probe(url, number, urls, options) for number, url in enumerate(urls, start=1)]
    unprobed = [name for name in moved if name not in probed]
    # Only the user knows which service is behind a CDN's name, and says so with a single --service.
    is_behind_cdn = len(services) == 1 and "" in probed
    # A passing health check is why a broken site is still in rotation, so it does not replace a page.
    is_overlooked = bool(urls and unprobed and not is_behind_cdn)
    if is_overlooked and not options.accepts_unprobed:
        raise GuardRefused(_unprobed_rejection(site, urls, moved, unprobed, options.command, bool(services)))
    obstacles: dict[str, list[str]] = {}
    # An alias has only the system resolver's client, so its service also gets a probe with localities.
    named = {service_of_host(plan, host_of(url)) for url in urls}
    for name in (name for name in moved if name not in named):
        probe: ProbePart | str = f"a drill picks at most {MAX_PROBES} services to probe"
        if len(probes) < MAX_PROBES or services:
            probe = health_probe(
                plan,
                name,
                specs[name],
                site,
                trusted_cas,
                has_secrets=options.has_check_secrets,
                ca=options.ca,
            )
        if not isinstance(probe, str):
            probes.append(probe)
            probed.add(name)
        elif name in unprobed:
            obstacles.setdefault(probe, []).append(name)
    notes = tuple(f"No probe for {abbreviate_names(names)}: {reason}." for reason, names in obstacles.items())
    if services and probes and notes:
        # The expectations apply to each named service, so they could never hold.
        raise ConfigError([f"--service: {note} Add a --url, or drill it separately" for note in notes])
    title = f"{abbreviate_names(services) if services else 'All services'} without {site}"
    if count := len(unprobed) if is_overlooked else sum(map(len, obstacles.values())):
        title += f" ({count} service{'' if count == 1 else 's'} unprobed)"
    rate = options.requests_per_second
    observe_s = _observe_s([plan.services[name] for name in probed if name], site, len(probes), rate)
    fields = _drain_fields(site, plan, specs, moved, services, observe_s if probes else None) | {
        "steady-state-hypothesis": {"probes": probes or [_plan_probe(name) for name in moved[:MAX_PROBES]]},
    }
    fields |= {"title": title[-200:]} | ({"requestsPerSecond": rate} if rate else {})
    return SiteDrill(spec=DrillPlanSpec.model_validate(fields), notes=notes)


def _drain_fields(
    site: str,
    plan: RoutingPlan,
    specs: Mapping[str, GlobalServiceSpec],
    moved: Sequence[str],
    services: Sequence[str],
    observe_s: int | None,
) -> dict[str, object]:
    """Return the faults, phases and limits. Without `observe_s`, the drill sends no request."""
    ttl_s = _longest_ttl_s(plan, specs, moved)
    expect = {"restored": f"{max(_return_s(specs[name]) for name in moved) + _RESTORE_MARGIN_S}s"}
    if observe_s:
        expect = {"moved": f"{ttl_s + _PUBLISH_S}s", "failedShare": "0.1%"} | expect
    drain = {"type": "gtm", "fault": "drain", "cluster": site}
    drains = [
        {"name": f"drain {site} for {name}", "provider": drain | {"service": name}} for name in services
    ]
    return {
        "method": drains or [{"name": f"drain {site}", "provider": drain}],
        "guards": {"minimumClusters": 1, "maxUtilisation": "100%", "maxMoved": "100%"},
        "phases": [
            {"share": "50%", "hold": f"{ttl_s + _PUBLISH_S}s"},
            {"share": "100%", "hold": f"{ttl_s + _PUBLISH_S + (observe_s or _OBSERVE_S)}s"},
        ],
        "expect": expect,
    }


def _unprobed_rejection(
    site: str,
    urls: Sequence[str],
    moved: Sequence[str],
    unprobed: Sequence[str],
    command: str,
    are_named: bool,
) -> str:
    rejection = (
        f"the drill would also move the users of {abbreviate_names(unprobed)}, which no --url requests. "
        "Add a --url for each, or accept the risk with --allow-unprobed"
    )
    if are_named:
        return f"{rejection}, or remove {_service_flags(unprobed)}"
    command = command or shlex.join(
        ["gtm", "drill", "run", "--without", site, *(f"--url={url}" for url in urls)]
    )
    probed = [name for name in moved if name not in unprobed] or (
        moved if len(moved) == 1 else ["NAMESPACE/NAME"]
    )
    return f"{rejection}, or move only the probed services:\n{command} {_service_flags(probed)}"


def _service_flags(services: Sequence[str]) -> str:
    return " ".join(f"--service {name}" for name in services)


def _observe_s(probed: Sequence[ServicePlan], site: str, probe_count: int, rate: float | None) -> int:
    """Return how long the probes need to show that their traffic has left. They share one request rate."""
    shares = []
    for service in probed:
        percents = [route.weights[site] for route in service.client_routes() if route.weights.get(site)]
        shares.append(sum(percents) / len(percents) / 100 if percents else 1.0)
    needed_s = _OBSERVED_REQUESTS * probe_count / wanted_request_rate(rate) / min(shares, default=1.0)
    return min(_MAX_OBSERVE_S, max(_OBSERVE_S, ceil(needed_s)))


def _moved_services(
    site: str, plan: RoutingPlan, specs: Mapping[str, GlobalServiceSpec], named: Sequence[str]
) -> list[str]:
    """Return the services that the drill moves. Those that depend most on the site come first."""
    if site not in plan.clusters:
        hint = suggest_name(site, list(plan.clusters)) if plan.clusters else "no service has one yet"
        raise ConfigError([f"--without {site}: there is no such site ({hint})"])
    shares = {name: _share_at(service, site) for name, service in plan.services.items() if name in specs}
    hint = "" if shares else "see `gtm services`"
    errors = [
        f"--service {name}: {site} serves none of its traffic now; see `gtm explain {name}`"
        if name in shares
        else f"--service {name}: there is no such service ({hint or suggest_name(name, list(shares))})"
        for name in named
        if not shares.get(name)
    ]
    if len(named) > _MAX_SERVICES:
        errors.append(f"--service: name at most {_MAX_SERVICES} services, or none to drain all of {site}")
    if errors:
        raise ConfigError(errors)
    bound = plan.services_bound_to([site])
    moved = list(named) or sorted(
        filter(shares.get, shares.keys() - bound), key=lambda name: (-shares[name], name)
    )
    if immovable := [name for name in moved or bound if name in bound]:
        raise GuardRefused(f"{abbreviate_names(immovable)}: bound to {site}, so a drill cannot move it")
    if not moved:
        raise ConfigError(
            [f"--without {site}: it serves no traffic now, so there is nothing to move; see `gtm services`"]
        )
    if pinned := [name for name in moved if plan.services[name].active]:
        raise GuardRefused(
            f"{abbreviate_names(pinned)}: {site} is the single active site, and a drain opens no other. "
            "Rehearse that with a switchover or recovery drill, and name the other services with --service"
        )
    return moved


def _share_at(service: ServicePlan, site: str) -> float:
    """Return the mean percentage of the site. A service that is not in DNS has no external clients."""
    routes = service.routes if service.hosts else service.routes[len(service.client_routes()) :]
    return sum(route.weights.get(site, 0) for route in routes) / max(1, len(routes))


def _service_of_url(
    text: str, plan: RoutingPlan, site: str, moved: Sequence[str], options: UrlOptions
) -> str:
    """Return the service of the URL's host or of its CNAME, or an empty string."""
    try:
        url = URL(text)
        is_valid = text.startswith(("http://", "https://")) and bool(url.raw_host) and url.port != 0
    except ValueError:
        is_valid = False
    if "@" in text.partition("//")[2].partition("/")[0]:
        raise ConfigError(["--url: has a user name or password, which the drill's report would store"])
    if not is_valid or not text.isprintable() or text.split() != [text] or len(text) > _MAX_URL_LENGTH:
        raise ConfigError([f"--url {text[:200]!r}: must be a URL such as https://www.example.com/cart"])
    service = service_of_host(plan, url.raw_host or "")
    if service and service not in moved:
        raise ConfigError(
            [f"--url {text}: belongs to {service}, which this drill does not move out of {site}"]
        )
    behind = (service_of_host(plan, name) for name in options.aliases.get(host_of(text), ()))
    return service or next(filter(None, behind), "")


def _plan_probe(service: str) -> ProbePart:
    provider = ServiceProvider(type="gtm", service=service)
    return ProbePart(name=f"{service} has a healthy site", tolerance=True, provider=provider)


def _longest_ttl_s(plan: RoutingPlan, specs: Mapping[str, GlobalServiceSpec], moved: Sequence[str]) -> int:
    """Use `ttl.max`: the plan's TTL is lower around a change, while caches still hold older answers."""
    ttls = {name: ceil(specs[name].dns.ttl.max) for name in moved if plan.services[name].hosts}
    for name, ttl_s in ttls.items():
        if ttl_s + _PUBLISH_S + _MAX_OBSERVE_S > DAY_S:
            raise ConfigError([f"{name}: no phase can outlast its TTL of {ttl_s} s; lower dns.ttl"])
    return max(ttls.values(), default=0)


def _return_s(spec: GlobalServiceSpec) -> int:
    """Return the longest time that the traffic takes to return after the drain."""
    ramp, budget = spec.routing.ramp, spec.routing.change_budget
    return ceil(ceil(1 / ramp.step) * ramp.every + (ceil(1 / budget.most) * budget.every if budget else 0))
