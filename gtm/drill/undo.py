# SPDX-License-Identifier: Apache-2.0
"""Decides whether a drill's traffic ramps back, and removes its overrides although managers fail or stall."""

import asyncio
from collections import Counter
from collections.abc import Iterable, Sequence

from gtm.drill.manager_api import DrillControl
from gtm.drill.records import DRILL_TTL_S, State
from gtm.drill.report.measurements import SERVED_KINDS, SampledRequest
from gtm.model.errors import GtmError
from gtm.model.incident import Incident
from gtm.model.incident_kinds import Trait, has_trait
from gtm.runtime.waiting import cancel_and_wait

_TIMEOUT_S = 60.0
_STALLED_AFTER_S = 8.0
_RETRY_AFTER_S = 1.0


def needs_immediate_return(
    state: State,
    new_incidents: Iterable[Incident],
    samples_since_fault: Sequence[SampledRequest],
    *,
    have_probes_failed: bool,
) -> bool:
    """Return whether a survivor has failed, while the probes still succeed at the drained sites.

    A single failed request is no evidence, so samples count only if they have aborted the drill. The managers
    also apply the drained sites' health checks.
    """
    drained = set(state.clusters)
    requests = [sample for sample in samples_since_fault if sample.kind in SERVED_KINDS and sample.clusters]
    last_at_drained = {
        (each.label, each.clusters[0]): each for each in requests if each.clusters[0] in drained
    }
    if not all(request.ok for request in last_at_drained.values()):
        return False
    failures = Counter(request.clusters[0] in drained for request in requests if not request.ok)
    return (have_probes_failed and failures[False] > failures[True]) or any(
        _is_survivor_failure(incident, state) for incident in new_incidents
    )


def _is_survivor_failure(incident: Incident, state: State) -> bool:
    clusters = set(incident.clusters) - set(state.clusters)
    if state.scope:
        if incident.services and set(incident.services).isdisjoint(state.scope.services):
            return False
        clusters &= set(state.scope.clusters)
    return has_trait(incident, Trait.FAILURE) and bool(clusters or not incident.clusters)


async def remove_overrides(control: DrillControl, drill_id: str, *, at_once: bool = False) -> str:
    """Retry for up to a minute. Return the error, or an empty string.

    A stalled request stays open beside the next one, because its manager may only be slow.
    """
    pending: set[asyncio.Task[None]] = set()
    last_error = "no manager responded"
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            while True:
                pending.add(asyncio.create_task(control.restore(drill_id, at_once=at_once)))
                done, pending = await asyncio.wait(
                    pending, timeout=_STALLED_AFTER_S, return_when=asyncio.FIRST_COMPLETED
                )
                errors = [attempt.exception() for attempt in done]
                if None in errors:
                    return ""
                for error in filter(None, errors):
                    if not isinstance(error, GtmError | TimeoutError):
                        raise error
                    last_error = str(error) or last_error
                    await asyncio.sleep(_RETRY_AFTER_S)
    except TimeoutError:
        return (
            f"the removal of the overrides was not confirmed within {_TIMEOUT_S:g} s ({last_error}). "
            f"They last {DRILL_TTL_S:g} s without a heartbeat, so they have expired by now, unless a node or "
            "etcd was down. Check with `gtm override list`"
        )
    finally:
        await cancel_and_wait(*pending)
