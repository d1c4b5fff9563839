# SPDX-License-Identifier: Apache-2.0
"""Builds the `status` of a synced object: its conditions, its hosts, and service or cluster health.

Pure. The inputs are responses of the managers' API and the current time.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from gtm.model.document.status import ClusterSharePart, ConditionPart, DocumentStatus, GlobalServiceStatus
from gtm.sync.reconcile import JsonObject, ObjectSyncResult

ACCEPTED = "Accepted"
_MAX_FINDINGS = 20
_MAX_HOSTS = 100
_MAX_SUMMARY = 120


def render_status(
    manifest: JsonObject, result: ObjectSyncResult, status_fields: JsonObject, now_timestamp: str
) -> JsonObject:
    """Return the object's new `status`."""
    accepted = accepted_condition(manifest, result, now_timestamp)
    status = (
        _service_status(manifest, accepted, status_fields, now_timestamp)
        if manifest.get("kind") == "GlobalService"
        else DocumentStatus(conditions=(accepted,), **status_fields)
    )
    return status.model_dump(mode="json", by_alias=True)


def _service_status(
    manifest: JsonObject, accepted: ConditionPart, status_fields: JsonObject, now_timestamp: str
) -> GlobalServiceStatus:
    """Add the condition and the summary that follow from the hosts. Older managers report no hosts."""
    hosts = sorted(status_fields.get("hosts", ()), key=lambda host: (host["served"], host["name"]))
    conditions, summary = [accepted], accepted.reason
    if unserved := [host for host in hosts if not host["served"]]:
        first, message = unserved[0], "; ".join(host["message"] for host in unserved)
        conditions.append(
            condition(manifest, "HostsServed", "False", first["reason"], message, now_timestamp)
        )
        count = f"{len(unserved)} of {len(hosts)} hosts not" if len(hosts) > 1 else "Not"
        summary = f"{count} served: {first['message'].partition('; ')[0]}"[:_MAX_SUMMARY]
    elif hosts:
        summary = "Served"
        conditions.append(
            condition(manifest, "HostsServed", "True", summary, "DNS serves every host", now_timestamp)
        )
    fields = {"conditions": tuple(conditions), "summary": summary, "hosts": tuple(hosts[:_MAX_HOSTS])}
    return GlobalServiceStatus(**(status_fields | fields))


def accepted_condition(manifest: JsonObject, result: ObjectSyncResult, now_timestamp: str) -> ConditionPart:
    """Return the condition that says whether the object is in effect."""
    condition_status: Literal["True", "False"] = "True" if result.accepted else "False"
    return condition(manifest, ACCEPTED, condition_status, result.reason_code, result.message, now_timestamp)


def condition(
    manifest: JsonObject,
    condition_type: str,
    condition_status: Literal["True", "False", "Unknown"],
    reason: str,
    message: str,
    now_timestamp: str,
) -> ConditionPart:
    """Return a condition of the object. `lastTransitionTime` changes only with the condition's status."""
    before: JsonObject = next(
        (
            entry
            for entry in (manifest.get("status") or {}).get("conditions") or ()
            if entry.get("type") == condition_type
        ),
        {},
    )
    return ConditionPart(
        type=condition_type,
        status=condition_status,
        reason=reason,
        message=message[:1000],
        last_transition_time=before["lastTransitionTime"]
        if before.get("status") == condition_status
        else now_timestamp,
        observed_generation=(manifest.get("metadata") or {}).get("generation", 0),
    )


def findings_by_document(findings: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """Group findings such as `warning: GlobalService/shop/web: spec.dns.ttl: …` by resource."""
    by_resource: dict[str, tuple[str, ...]] = {}
    for sentence in findings:
        severity, _, rest = sentence.partition(": ")
        name, _, message = rest.partition(": ")
        by_resource[name] = (*by_resource.get(name, ()), f"{severity}: {message}")[:_MAX_FINDINGS]
    return by_resource


def cluster_state(cluster_statuses: Iterable[JsonObject], cluster_name: str) -> JsonObject:
    """Return the status fields of a Cluster: its agent's liveness."""
    return next(
        ({"agent": row["liveness"] or ""} for row in cluster_statuses if row["name"] == cluster_name), {}
    )


def service_state(share_rows_by_cluster: Mapping[str, JsonObject]) -> JsonObject:
    """Return the status fields of a GlobalService: shares and endpoints by cluster, from `shares`.

    The shares are not weighted by demand, because every drift of it would then cause a write. Older managers
    have only `share`, which they do not weight.
    """
    shares = {name: row.get("unweighted_share", row["share"]) for name, row in share_rows_by_cluster.items()}
    cluster_shares = tuple(
        ClusterSharePart(
            name=name,
            share=f"{shares[name]:.0%}",
            healthy=row["healthy"],
            total=row["total"],
            reason=row["reason"],
        )
        for name, row in share_rows_by_cluster.items()
    )
    healthy = sum(cluster.healthy for cluster in cluster_shares)
    total = sum(cluster.total for cluster in cluster_shares)
    shown = " ".join(f"{cluster.name}={cluster.share}" for cluster in cluster_shares if shares[cluster.name])
    return {"clusters": cluster_shares, "shares": shown, "healthy": f"{healthy}/{total}"}
