# SPDX-License-Identifier: Apache-2.0
"""Describes the gateways' own errors and the calls of partners. They never affect the plan."""

from collections.abc import Iterator

from gtm.model.ids import ServiceKey
from gtm.model.signals import CallSample
from gtm.model.world import World


def describe_calls(world: World, service: ServiceKey) -> Iterator[tuple[str, str]]:
    """Yield (cluster, text) for `gtm explain`. The service can also be one that a partner offers."""
    offering = {
        federation.metadata.name
        for federation in world.federations()
        if (outbound := federation.spec.outbound)
        and any((remote.namespace, remote.name) == service for remote in outbound.services)
    }
    for cluster, sample in world.current_calls():
        if sample.service == str(service) or offering.intersection(sample.to_partners):
            signal = sample.signal
            text = (
                f"{name_calls(world, sample)}: {100 * signal.error_ratio:.1f} % of {signal.attempts} "
                f"failed in {signal.window_s:.0f} s"
            )
            yield cluster, f"{text}, because {sample.reason}" if signal.errors else text


def name_calls(world: World, sample: CallSample) -> str:
    if sample.to_partners:
        return f"calls to partner {', '.join(sample.to_partners)}"
    if not sample.from_partner:
        return "requests at the gateways"
    names = (
        each.metadata.name for each in world.federations() if each.spec.trust_domain == sample.from_partner
    )
    return f"calls from partner {next(names, sample.from_partner)}"
