# SPDX-License-Identifier: Apache-2.0
"""Builds every store key, relative to the configured prefix and without a leading '/'.

docs/reference/keys.md describes the same layout for operators.
"""

from gtm.model.ids import DocumentKey, ServiceKey

DEFAULT_PREFIX = "/gtm/v1/"

CLOCK = "clock"
CALENDAR = "ledger/_/clock/calendar"
"""Every planner may write under `ledger/`."""
HOST_OWNERS = "ledger/_/hosts/"
EPOCH = "epoch"
CONFIRM = "confirm"
ACCEPTED_RISKS = "accepted-risks"
OVERRIDES_REVISION = "overrides/_revision"
OVERRIDES_LOCK = "lock/overrides"
DRILLS_STOPPED = "drills/_stop"
"""The drill kill switch. While this key exists, running drills end and no new drill starts."""
AUDIT_CHECKPOINT = "retention/audit"
"""The last audit record that retention removed. It is outside `audit/`, which holds only records."""
DRILLS_CHECKPOINT = "retention/drills"
"""The last drill report that retention removed."""
UNDO_REVISION = "undo/_revision"
"""Every verdict of `--undo-if-broken` compares and writes this key, so that no two managers give one."""
UNDONE_VERSIONS = "undo/versions"
"""The versions of synced resources that were rolled back (gtm.control.writes.undone_versions)."""
NOTIFICATIONS = "notifications/"
"""The notification log and its cursors (gtm.control.notify.records)."""
TIMELINE = "timeline/"
"""The events that `gtm events` shows (gtm.control.timeline.storage)."""
HISTORY_PREFIXES = ("audit/", "drills/", "demand/", NOTIFICATIONS, TIMELINE)
"""Keys that routing does not depend on. Followers leave them out of their listings."""


def document(key: DocumentKey) -> str:
    return f"config/{key.kind.lower()}/{key.namespace or '_'}/{key.name}"


def heartbeat(witness: str) -> str:
    return f"witnesses/{witness}/heartbeat"


def vantage(witness: str, probed_cluster: str) -> str:
    return f"witnesses/{witness}/vantage/{probed_cluster}"


def target_votes(witness: str, service: ServiceKey) -> str:
    return f"witnesses/{witness}/targets/{service.namespace}/{service.name}"


def profile(cluster: str) -> str:
    return f"clusters/{cluster}/profile"


def service_report(cluster: str, service: ServiceKey) -> str:
    return f"clusters/{cluster}/services/{service.namespace}/{service.name}"


def endpoints(cluster: str, service: ServiceKey, shard: str) -> str:
    return f"clusters/{cluster}/endpoints/{service.namespace}/{service.name}/{shard}"


def load(cluster: str, shard: str) -> str:
    return f"clusters/{cluster}/load/{shard}"


def signals(cluster: str, shard: str) -> str:
    return f"clusters/{cluster}/signals/{shard}"


def gateway_status(cluster: str, envoy_node_id: str) -> str:
    return f"clusters/{cluster}/gateways/{envoy_node_id}"


def log_requests(cluster: str) -> str:
    """`logs/<c>/`, the prefix of the log level requests for a cluster's gateways."""
    return f"logs/{cluster}/"


def log_override(cluster: str, gateway: str) -> str:
    """`logs/<c>/<gateway>/override`."""
    return f"{log_requests(cluster)}{gateway}/override"


def log_query(cluster: str, gateway: str) -> str:
    """`logs/<c>/<gateway>/query`."""
    return f"{log_requests(cluster)}{gateway}/query"


def log_report(cluster: str, gateway: str) -> str:
    """`clusters/<c>/logs/<gateway>`."""
    return f"clusters/{cluster}/logs/{gateway}"


def bundle(cluster: str) -> str:
    return f"clusters/{cluster}/bundle"


def override(override_id: str) -> str:
    return f"overrides/{override_id}"


def cleared(cluster: str) -> str:
    return f"cleared/{cluster}"


def cluster_ledger(witness: str) -> str:
    """`ledger/<witness>`; an agent's witness name is its cluster's name."""
    return f"ledger/{witness}"


def service_ledger(service: ServiceKey) -> str:
    return f"ledger/{service.namespace}/{service.name}"


def host_owner(host: str) -> str:
    return HOST_OWNERS + host


def rollout(service: ServiceKey) -> str:
    return f"rollouts/{service.namespace}/{service.name}"


def active(service: ServiceKey) -> str:
    return f"active/{service.namespace}/{service.name}"


def recovery_run(plan: ServiceKey) -> str:
    return f"recoveries/{plan.namespace}/{plan.name}"


def readiness(plan: ServiceKey) -> str:
    return f"readiness/{plan.namespace}/{plan.name}"


def trust(trust_domain: str) -> str:
    return f"trust/{trust_domain}"


def revocations(name: str) -> str:
    return f"revocations/{name}"


def audit(record_id: str) -> str:
    return f"audit/{record_id}"


def demand_seed(service: str) -> str:
    return f"demand/{service}"


def election(role: str) -> str:
    return f"elections/{role}"


def drill(record_id: str) -> str:
    return f"drills/{record_id}"


def drill_orders(cluster: str) -> str:
    """`drills/_orders/<cluster>/`, so each agent watches only its own orders. An empty cluster means all."""
    return f"drills/_orders/{cluster}/" if cluster else "drills/_orders/"


def drill_report(cluster: str) -> str:
    return f"clusters/{cluster}/drills"
