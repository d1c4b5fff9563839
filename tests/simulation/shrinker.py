# SPDX-License-Identifier: Apache-2.0
"""Shrinks a scenario to a simpler one that still fails."""

from dataclasses import MISSING, fields, replace

from tests.simulation.scenario import Scenario, Site

_KEPT_FIELDS = {"incidents", "mode", "seed", "cluster"}


def shrink(scenario, still_fails):
    """Return a scenario for which `still_fails` is true, and false after any one further simplification."""
    tried, position = {scenario}, 0
    while True:
        candidates = list(enumerate(_simplifications(scenario)))
        # Go on from the last success, because the simplifications before it have just failed.
        for index, candidate in candidates[position:] + candidates[:position]:
            if candidate not in tried and _is_valid(candidate):
                tried.add(candidate)
                if still_fails(candidate):
                    scenario, position = candidate, max(0, index - 1)
                    break
        else:
            return scenario


def _simplifications(scenario):
    incidents, sites = scenario.incidents, scenario.sites
    for index in range(len(incidents)):
        yield replace(scenario, incidents=incidents[:index] + incidents[index + 1 :])
    for site in reversed(sites):
        yield _without_site(scenario, site)
    yield replace(scenario, strategy=Scenario.strategy, order=())
    yield from _with_one_default(scenario)
    for name in ("latency_ms", "capacity", "weight", "ipv6"):
        yield replace(scenario, sites=tuple(replace(site, **{name: getattr(Site, name)}) for site in sites))
    for index, incident in enumerate(incidents):
        shorter = [replace(incident, duration_s=incident.duration_s // 2)] if incident.duration_s > 10 else []
        for simpler in (*_with_one_default(incident), *shorter):
            yield replace(scenario, incidents=(*incidents[:index], simpler, *incidents[index + 1 :]))


def _with_one_default(value):
    for field in fields(value):
        if field.default is not MISSING and field.name not in _KEPT_FIELDS:
            yield replace(value, **{field.name: field.default})


def _without_site(scenario, removed):
    """The other sites grow, so that the fleet keeps its capacity."""
    sites = [site for site in scenario.sites if site is not removed]
    growth = sum(site.capacity for site in scenario.sites) / (sum(site.capacity for site in sites) or 1)
    return replace(
        scenario,
        sites=tuple(
            replace(site, capacity=min(Site.capacity, round(site.capacity * growth, 3))) for site in sites
        ),
        incidents=tuple(incident for incident in scenario.incidents if incident.cluster != removed.name),
        order=tuple(name for name in scenario.order if name != removed.name),
        site_orders=tuple(
            (region, others)
            for region, listed in scenario.site_orders
            if (others := tuple(name for name in listed if name != removed.name))
        ),
        forbidden=tuple(name for name in scenario.forbidden if name != removed.name),
    )


def _is_valid(scenario):
    has_order = scenario.strategy != "failover" or bool(scenario.order)
    has_clients = scenario.has_agents or scenario.public_share == 1
    spreads_load = scenario.strategy in {"spray", "weighted"}
    return bool(scenario.sites) and has_order and has_clients and (spreads_load or not scenario.can_overload)
