# SPDX-License-Identifier: Apache-2.0
"""Builds every store key, relative to the configured prefix and without a leading '/'.

docs/reference/keys.md is generated from the docstrings that have a `Writer:` line, here and in the modules
that define further keys. The first paragraph describes the value, and `Lifetime:` says when the key ends.
"""

from gtm.model.ids import DocumentKey, ServiceKey

DEFAULT_PREFIX = "/gtm/v1/"

CLOCK = "clock"
"""Plan time in seconds.

Writer: Planners, and writers of timed overrides
"""
CALENDAR = "ledger/_/clock/calendar"
"""The offsets that convert plan time to dates.

It is under `ledger/`, where every planner may write.

Writer: The writers of `clock`
"""
HOST_OWNERS = "ledger/_/hosts/"
KEY_CHALLENGES = "ledger/_/challenges/"
ROLLOUTS = "rollouts/"
EPOCH = "epoch"
"""A counter of wipes, restores and takeovers, etcd's cluster ID, and the store's
[lineage](docs/recovery/lost-site.md#when-the-old-etcd-returns).

Writer: Planners
"""
CONFIRM = "confirm"
"""The revision up to which mass deletions are confirmed.

Writer: API
"""
ACCEPTED_RISKS = "accepted-risks"
"""The last 200 accepted findings of `gtm doctor`.

Writer: API
"""
OVERRIDES_REVISION = "overrides/_revision"
"""A counter that stops two overrides from passing the same safety check.

Writer: API
"""
OVERRIDES_LOCK = "lock/overrides"
"""Who locked the overrides, and why.

Writer: API
Lifetime: Until unlocked
"""
DRILLS_STOPPED = "drills/_stop"
"""The drill kill switch. While this key exists, running drills end and no new drill starts.

Writer: API
Lifetime: Until `gtm drill allow`
"""
ROOT_ROTATION = "root-rotation/current"
"""The new root of `gtm site rotate-ca`, with its key encrypted for each control VM. The old root signs it.

Writer: `gtm site`
Lifetime: Until the rotation finishes
"""
AUDIT_CHECKPOINT = "retention/audit"
"""The number and hash of the last audit record that retention removed.

It is outside `audit/`, which holds only records.

Writer: Managers
"""
DRILLS_CHECKPOINT = "retention/drills"
"""The number and hash of the last drill report that retention removed.

Writer: Managers
"""
UNDO_REVISION = "undo/_revision"
"""Stops two managers from each giving a verdict on a change with `--undo-if-broken`.

Every verdict compares and writes this key.

Writer: Managers
"""
UNDONE_VERSIONS = "undo/versions"
"""Digests of the synced resources that were rolled back, which sync may not write again.

See gtm.control.writes.undone_versions.

Writer: API, managers
Lifetime: The last 1,000
"""
NOTIFICATIONS = "notifications/"
"""The notification log and its cursors (gtm.control.notify.records)."""
TIMELINE = "timeline/"
"""The events that `gtm events` shows (gtm.control.timeline.storage)."""
HISTORY_PREFIXES = ("audit/", "drills/", "demand/", NOTIFICATIONS, TIMELINE)
"""Keys that routing does not depend on. Followers leave them out of their listings."""


def document(key: DocumentKey) -> str:
    """A [resource](docs/reference/documents.md). The kind is lowercase, and `_` means no namespace.

    Writer: API
    Lifetime: Until deleted
    """
    return f"config/{key.kind.lower()}/{key.namespace or '_'}/{key.name}"


def heartbeat(witness: str) -> str:
    """Instance, sequence, probe round, wall time, version, roles, certificate expiry and failed tasks.

    Writer: Witness
    Lifetime: A 15 s lease, written every 5 s
    """
    return f"witnesses/{witness}/heartbeat"


def vantage(witness: str, probed_cluster: str) -> str:
    """The reachability of each gateway listener, and the round-trip time.

    Writer: Witness
    """
    return f"witnesses/{witness}/vantage/{probed_cluster}"


def target_votes(witness: str, service: ServiceKey) -> str:
    """The health and last failure reason of each address of a service's targets and external gateways. The
    vote of an [ingress check](docs/routing/ingress-checks.md) has the target `<address> (ingress)`, and
    `hosts` has the last results of the hosts that have passed.

    Writer: Witness
    """
    return f"witnesses/{witness}/targets/{service.namespace}/{service.name}"


def site_backup(cluster: str) -> str:
    """The time of a VM's latest [daily backup](docs/operations/backup.md#a-fleet-of-vms), and the last error.

    Writer: `gtm site`, as the agent
    Lifetime: Until the VM is removed
    """
    return f"witnesses/{cluster}/backup"


def profile(cluster: str) -> str:
    """Gateways, coordinates, the Kubernetes cluster's UID, and the check secrets that annotations keep.

    Writer: Agent
    """
    return f"clusters/{cluster}/profile"


def service_report(cluster: str, service: ServiceKey) -> str:
    """Endpoint counts by locality and health, serving gateways, failing endpoints, and exported hosts with
    their backends.

    Writer: Agent
    """
    return f"clusters/{cluster}/services/{service.namespace}/{service.name}"


def endpoints(cluster: str, service: ServiceKey, shard: str) -> str:
    """The ready endpoints of a headless service, 500 per shard.

    Writer: Agent
    """
    return f"clusters/{cluster}/endpoints/{service.namespace}/{service.name}/{shard}"


def load(cluster: str, shard: str) -> str:
    """Offered requests per second, by service and source. Rows of clients may also have a recent rate.

    Writer: Agent
    """
    return f"clusters/{cluster}/load/{shard}"


def signals(cluster: str, shard: str) -> str:
    """Attempts, errors and latency by service and subset, in up to 16 shards. The shard `calls` has up to 100
    samples of the results that callers got.

    Writer: Agent
    Lifetime: While the services have traffic. Ignored without a heartbeat.
    """
    return f"clusters/{cluster}/signals/{shard}"


def gateway_status(cluster: str, envoy_node_id: str) -> str:
    """The configuration that a gateway applied or rejected.

    Writer: Agent
    """
    return f"clusters/{cluster}/gateways/{envoy_node_id}"


def log_requests(cluster: str) -> str:
    """`logs/<c>/`, the prefix of the log level requests for a cluster's gateways."""
    return f"logs/{cluster}/"


def log_override(cluster: str, gateway: str) -> str:
    """The log levels to set on a gateway, with their expiry.

    Writer: API
    """
    return f"{log_requests(cluster)}{gateway}/override"


def log_query(cluster: str, gateway: str) -> str:
    """A request to report a gateway's log levels.

    Writer: API
    """
    return f"{log_requests(cluster)}{gateway}/query"


def log_report(cluster: str, gateway: str) -> str:
    """The log levels of a gateway's replicas, after `gtm xds log`.

    Writer: Agent
    """
    return f"clusters/{cluster}/logs/{gateway}"


def certificates(cluster: str) -> str:
    """Whether the cluster's gateways have each public host's certificate, and when it expires.

    Writer: Agent
    """
    return f"clusters/{cluster}/certificates"


def bundle(cluster: str) -> str:
    """The cluster's SPIFFE bundle, which is accepted only for the `Cluster`'s trust domain.

    Writer: Agent
    """
    return f"clusters/{cluster}/bundle"


def override(override_id: str) -> str:
    """An override's target, action, owner, reason and expiry.

    Writer: API
    Lifetime: Until removed, or [30 days after expiry](docs/operations/changes.md#retention)
    """
    return f"overrides/{override_id}"


def cleared(cluster: str) -> str:
    """When an override was removed, for `waitPeriod`.

    Writer: API
    """
    return f"cleared/{cluster}"


def cluster_ledger(witness: str) -> str:
    """When a cluster or witness became silent, lost or unreachable. An agent has its cluster's name.

    Writer: Planners
    Lifetime: Until the condition ends
    """
    return f"ledger/{witness}"


def service_ledger(service: ServiceKey) -> str:
    """When clusters left and returned, flap penalties, gray failures, and shares under a change budget.

    Writer: Planners
    Lifetime: Until the condition ends
    """
    return f"ledger/{service.namespace}/{service.name}"


def host_owner(host: str) -> str:
    """The namespace that [owns a host](docs/dns/answers.md#host-ownership).

    Writer: Planners
    Lifetime: Until ten minutes after its last claim
    """
    return HOST_OWNERS + host


def key_challenges(key_name: str) -> str:
    """The [ACME challenges](docs/dns/lets-encrypt.md) that clients have sent with one TSIG key.

    Writer: Planners
    Lifetime: Until the clients delete their values, or for seven days
    """
    return KEY_CHALLENGES + key_name


def agent_challenges(cluster: str) -> str:
    """The ACME challenges of the agent's own orders. Name servers ignore those for other clusters' hosts.

    Writer: Agent
    Lifetime: Until the orders end. Each value is served for at most seven days.
    """
    return f"clusters/{cluster}/challenges"


def rollout(service: ServiceKey) -> str:
    """The service's latest rollout: its settings, phase, step, measurements and last 50 events.

    Writer: API, managers
    Lifetime: Until the next rollout, or until it is released after its `Rollout` is deleted
    """
    return f"{ROLLOUTS}{service.namespace}/{service.name}"


def active(service: ServiceKey) -> str:
    """The active cluster of a service with `routing.singleActive`, and its unfinished switchover.

    Writer: API, managers
    Lifetime: Until the service or the setting is removed
    """
    return f"active/{service.namespace}/{service.name}"


def recovery_run(plan: ServiceKey) -> str:
    """The latest run of a [RecoveryPlan](docs/recovery/recovery-plans.md).

    Writer: API, managers
    Lifetime: Until the next run, or until it has ended and the plan is deleted
    """
    return f"recoveries/{plan.namespace}/{plan.name}"


def readiness(plan: ServiceKey) -> str:
    """A recovery plan's running checks and their latest outcomes.

    Writer: Managers
    Lifetime: Until the plan is deleted
    """
    return f"readiness/{plan.namespace}/{plan.name}"


def trust(trust_domain: str) -> str:
    """The bundle of the control plane or of a partner. The member `gtm` has a partner's source and last
    confirmation.

    Writer: Managers
    Lifetime: Until the `Federation` is deleted
    """
    return f"trust/{trust_domain}"


def revocations(name: str) -> str:
    """How often [access was withdrawn](docs/operations/security.md#revoke-access) from a Federation, or from
    clusters (`_fleet`).

    Writer: Managers
    Lifetime: Until the Federation is deleted
    """
    return f"revocations/{name}"


def agent_access(cluster: str) -> str:
    """Whether the agent of a [deleted cluster](docs/operations/security.md#delete-a-cluster) can use etcd.

    Writer: API, `gtm bootstrap`
    Lifetime: Until `gtm fleet apply` has removed the cluster
    """
    return f"agent-access/{cluster}"


def open_watches(cluster: str) -> str:
    """A removed agent may still have [open watches](docs/operations/security.md#open-watches).

    Writer: API, `gtm bootstrap`
    Lifetime: Until `gtm confirm --watches-ended` or `gtm site rotate-ca`
    """
    return f"open-watches/{cluster}"


def exposed_root(vm: str) -> str:
    """A removed VM's credentials [still work](docs/operations/security.md#remove-a-vm).

    Writer: `gtm site`
    Lifetime: Until `gtm site rotate-ca` finishes
    """
    return f"exposed-root/{vm}"


def joining_voter(vm: str) -> str:
    """A VM has a voter's certificates, and has not finished joining.

    Writer: `gtm site`
    Lifetime: Until the VM is active or removed
    """
    return f"joining-voter/{vm}"


def skipped_vm(vm: str, generation: int) -> str:
    """A VM that `gtm site rotate-ca --without` has left out. That VM cannot leave out another.

    Writer: `gtm site`
    Lifetime: Permanent
    """
    return f"root-rotation/skipped/{vm}.{generation}"


def confirmed_removals(publication: str) -> str:
    """The names that accepted changes have [removed from a publication](docs/dns/publish.md#mass-removals).

    Writer: API
    Lifetime: Permanent; each name counts for an hour
    """
    return f"confirmed-removals/{publication}"


def audit(record_id: str) -> str:
    """An audit record: who changed what, and why.

    Writer: API
    Lifetime: The last 10,000 records, up to 64 MiB
    """
    return f"audit/{record_id}"


def demand_seed(service: str) -> str:
    """The [imported demand history](docs/routing/forecasts.md#import-history) of `<namespace>/<name>`, up to
    about 50 kB. Backups omit it.

    Writer: API
    Lifetime: Until its last value is 22 days old
    """
    return f"demand/{service}"


def election(role: str) -> str:
    """The manager that publishes to other DNS servers, and its status.

    Writer: Managers
    Lifetime: A 9 s lease. A key without a lease is vacant.
    """
    return f"elections/{role}"


def drill(record_id: str) -> str:
    """Any key below `drills/`. gtm.drill.records defines them."""
    return f"drills/{record_id}"


def drill_orders(cluster: str) -> str:
    """Signed orders to inject a fault (`text`, `chain`, `signature`), named `<drill>-<number>`. An order is
    valid for 30 s unless it is renewed.

    Each agent watches only its own orders. An empty cluster means all.

    Writer: Managers
    Lifetime: Until the drill ends
    """
    return f"drills/_orders/{cluster}/" if cluster else "drills/_orders/"


def drill_report(cluster: str) -> str:
    """The drill faults that the agent allows, and the result of each order.

    Writer: Agent
    """
    return f"clusters/{cluster}/drills"
