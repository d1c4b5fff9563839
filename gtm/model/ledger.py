# SPDX-License-Identifier: Apache-2.0
"""The ledger: health and routing events with their plan time. gtm.health and gtm.routing decide them."""

import msgspec

from gtm.model.impairment import Impairment


class HeartbeatLoss(msgspec.Struct, frozen=True, kw_only=True):
    """The agent's heartbeat stopped. `rounds` holds each witness's last completed probe round at that time.
    Only votes from rounds that started later (at least two higher) count against the cluster."""

    at: float
    """The plan time at which the loss was recorded."""
    rounds: dict[str, int] = {}


class Withdrawal(msgspec.Struct, frozen=True, kw_only=True):
    """A removal from rotation based on witness votes, and the witnesses that voted for it."""

    at: float
    """The plan time of the removal."""
    voters: tuple[str, ...] = ()


class ClusterLedger(msgspec.Struct, frozen=True, kw_only=True):
    """`ledger/<witness>`. An agent's witness name is its cluster's name.

    `sides` is keyed by `ingress` or `public`, `gateways` by `<gateway>/<side>`, and `links` by the source
    cluster that cannot reach any of this cluster's ingress listeners.
    """

    silent: HeartbeatLoss | None = None
    """When the agent's heartbeat stopped, or None while it has one."""
    lost: Withdrawal | None = None
    """The vote that removed the whole cluster after its heartbeat stopped, or None."""
    sides: dict[str, Withdrawal] = {}
    gateways: dict[str, Withdrawal] = {}
    links: dict[str, Withdrawal] = {}


class OutOfRotation(msgspec.Struct, frozen=True, kw_only=True):
    """When and why (a Reason value) a cluster's listener went out of rotation for a service.

    `shared` means that all clusters failed together, and `replaced_at` is when the first other one returned.
    """

    at: float
    reason: str
    shared: bool | msgspec.UnsetType = msgspec.UNSET
    replaced_at: float | msgspec.UnsetType = msgspec.UNSET


class BudgetedShares(msgspec.Struct, frozen=True, kw_only=True):
    """The current shares of a service with a change budget, by source (`cluster:eu`) and cluster, in
    hundredths of a percent. `at` is the plan time of the last step."""

    at: float
    shares: dict[str, dict[str, int]] = {}


class ServiceLedger(msgspec.Struct, frozen=True, kw_only=True):
    """`ledger/<ns>/<svc>`. Maps are keyed by `<cluster>/<side>`; side `local` is the cluster's own callers.

    - `out`: when the cluster left rotation.
    - `returned`: when it recovered, which starts the ramp. If `out` is also set, it is waiting for failback.
    - `penalty`: (plan time, penalty at that time), for flap damping.
    - `held`: the percentage at which a ramp is paused while the cluster has no heartbeat.
    - `declined`: by cluster, when fewer than half of its endpoints were reported healthy.
    - `drains`: (since, step, every_s) of the current drain, so that a cancelled drain ramps back from there.
    - `settled`: kept only for services with a change budget.
    - `failed`: the addresses of targets and external gateways that a quorum found unhealthy.
    - `impaired`: by cluster, the state of a gray failure and the step that its shift has reached.
    """

    out: dict[str, OutOfRotation] = {}
    returned: dict[str, float] = {}
    penalty: dict[str, tuple[float, float]] = {}
    held: dict[str, int] = {}
    declined: dict[str, float] = {}
    drains: dict[str, tuple[float, float, float]] = {}
    settled: BudgetedShares | msgspec.UnsetType = msgspec.UNSET
    failed: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    impaired: dict[str, Impairment] | msgspec.UnsetType = msgspec.UNSET


class LedgerWrite(msgspec.Struct, frozen=True, kw_only=True):
    """A proposed ledger update. `key` is relative to the prefix, and a `record` of None deletes the key.

    `compares` lists (key, mod revision or 0 if absent) for every input of the decision, the ledger key first.
    The write happens only if none of them has changed.
    """

    key: str
    record: ClusterLedger | ServiceLedger | None
    compares: tuple[tuple[str, int], ...]
    reason: str
