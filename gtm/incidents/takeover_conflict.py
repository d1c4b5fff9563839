# SPDX-License-Identifier: Apache-2.0
"""The incident of a fleet in which several sites took over independently."""

import shlex
from collections.abc import Iterator

from gtm.model.incident import Incident, IncidentSeverity
from gtm.model.world import World


def takeover_conflict_incidents(world: World) -> Iterator[Incident]:
    """Yield an incident while the store has rivals. gtm cannot know which side has the better data."""
    if not world.rivals:
        return
    sites = sorted({lineage.takeover.site for lineage in (world.lineage, *world.rivals) if lineage.takeover})
    if not sites:
        return
    commands = " or ".join(f"`gtm takeover {shlex.quote(site)} --keep`" for site in sites)
    yield Incident(
        id="takeover-conflict",
        kind="takeover-conflict",
        severity=IncidentSeverity.CRITICAL,
        summary=f"separate takeovers by {' and '.join(sites)} have split the fleet",
        effect="Each side routes from its own etcd, so clients can get different answers.",
        reaction="DNS publications are frozen.",
        next_step=f"Choose the site whose data to keep, with {commands}. The other side's changes are lost.",
    )
