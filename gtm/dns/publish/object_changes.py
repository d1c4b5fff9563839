# SPDX-License-Identifier: Apache-2.0
"""Decides which DNSEndpoint objects change, for both the directory and the Kubernetes API. Pure."""

from collections.abc import Collection, Mapping, Sequence

from gtm.dns.publish.diff import is_mass_deletion
from gtm.dns.publish.external_dns import Body, EndpointObject, endpoints_of
from gtm.dns.publish.report import Line, Proposal

LOST_LEADERSHIP = "another manager has taken over publishing"


def propose_changes(
    desired: Mapping[str, EndpointObject],
    owned: Mapping[str, Body],
    *,
    unchanged: Collection[str],
    foreign_reasons: Mapping[str, str],
    findings: Sequence[str],
    force: bool,
    written: bool,
) -> Proposal:
    """Return the changes by object name. `foreign_reasons` explains each name that another owner uses.

    A mass removal of records is held back unless `force` is set.
    """
    changes = [
        Line(
            name=name,
            action=_action(is_owned=name in owned, is_desired=name in desired),
            before=tuple(map(str, endpoints_of(owned.get(name, {})))),
            after=desired[name].record_lines if name in desired else (),
        )
        for name in sorted(desired.keys() | owned.keys())
        if name not in foreign_reasons and name not in unchanged
    ]
    pending_deletions = {line.name: line for line in changes if line.before and not line.after}
    if force or not is_mass_deletion(len(pending_deletions), len(owned)):
        pending_deletions = {}
    return Proposal(
        changes=tuple(line for line in changes if line.name not in pending_deletions),
        held=tuple(pending_deletions.values()),
        foreign=tuple(message for _, message in sorted(foreign_reasons.items())),
        findings=(
            *findings,
            *_withdrawn_finding(
                [
                    endpoint_object
                    for endpoint_object in desired.values()
                    if endpoint_object.name not in pending_deletions
                ]
            ),
        ),
        written=written,
        owned=len(owned),
    )


def _action(*, is_owned: bool, is_desired: bool) -> str:
    if not is_owned:
        return "claim"
    return "change" if is_desired else "withdraw"


def _withdrawn_finding(objects: Sequence[EndpointObject]) -> list[str]:
    names = sorted(
        f"{endpoint_object.host} {rtype}"
        for endpoint_object in objects
        for rtype in endpoint_object.withdrawn_types
    )
    if not names:
        return []
    listed = ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
    effect = "external-dns deletes these records only with --policy=sync; otherwise they keep their traffic"
    return [f"no cluster can serve {listed}. {effect}"]
