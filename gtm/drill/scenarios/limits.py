# SPDX-License-Identifier: Apache-2.0
"""Says what a scenario cannot show, whatever its outcome."""

from collections.abc import Mapping

from yarl import URL

from gtm.incidents.wording import abbreviate_names
from gtm.model.document import DrillPlanSpec, GlobalServiceSpec
from gtm.model.document.drill_plan import DrainFault, HttpProvider, WithdrawFault


def scenario_limits(
    spec: DrillPlanSpec, service_by_probe: Mapping[str, str], specs: Mapping[str, GlobalServiceSpec]
) -> tuple[str, ...]:
    """Return a sentence for each limit. They follow from the probes and faults, so they survive an edit."""
    paths: dict[str, set[str]] = {}
    for probe in spec.steady_state_hypothesis.probes:
        if isinstance(probe.provider, HttpProvider) and (service := service_by_probe.get(probe.name)):
            paths.setdefault(service, set()).add(_path_of(probe.provider.url))
    only_checked = [
        service
        for service in sorted(paths.keys() & specs.keys())
        if paths[service]
        <= {
            _path_of(f"http://host{check.path}")
            for check in specs[service].checks.values()
            if check.protocol in ("HTTP", "HTTPS")
        }
    ]
    limits = []
    if only_checked:
        limits.append(
            f"The drill requests only the health check path of {abbreviate_names(only_checked)}. That proves "
            "less than a real page, which can fail while the check passes. Probe another path too."
        )
    faults = [action.provider for action in spec.method]
    if all(isinstance(fault, DrainFault | WithdrawFault) for fault in faults):
        noun = "drain" if isinstance(faults[0], DrainFault) else "withdrawal"
        limits.append(f"A {noun} does not test detection: no health check has to notice a failure.")
    return tuple(limits)


def _path_of(url: str) -> str:
    try:
        return URL(url).path_qs
    except ValueError:
        return ""
