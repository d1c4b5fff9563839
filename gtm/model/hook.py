# SPDX-License-Identifier: Apache-2.0
"""The records by which a manager orders a recovery hook, and an agent reports its hooks and their results."""

from enum import StrEnum

import msgspec

PERMIT_PURPOSE = "hook order"
"""The purpose string included in the signature of a permit."""
START_WITHIN_S = 30
"""An order expires unless an agent claims it within this time."""
DEFAULT_TIMEOUT_S = 300
ROLE_LABEL = "gtm.internal/hook-role"


class HookRole(StrEnum):
    RUN = "run"
    CHECK = "check"
    DEMOTE = "demote"
    PROMOTE = "promote"


class DatabaseRole(StrEnum):
    """The role that a `check` hook reports for the database at its own site."""

    PRIMARY = "primary"
    STANDBY = "standby"


class HookOrder(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`hooks/<cluster>/<id>/order`: one execution of the hook `namespace/name` in `cluster`."""

    id: str
    """Has no `/`. A site runs an ID only once, even after its order is deleted, so never reuse an ID."""
    cluster: str
    namespace: str
    name: str
    role: HookRole
    plan: str
    from_cluster: str
    to_cluster: str
    fenced: bool = False
    """Whether `from_cluster` is fenced."""
    service: str = ""
    """The `namespace/name` of a switchover step's service."""
    demote_output: str = ""
    lineage: str = ""
    """The ID of the store's lineage, which is set when the order is written."""

    def environment(self) -> dict[str, str]:
        return {
            "GTM_HOOK_ROLE": self.role.value,
            "GTM_NAMESPACE": self.namespace,
            "GTM_PLAN": self.plan,
            "GTM_SERVICE": self.service,
            "GTM_SITE": self.cluster,
            "GTM_FROM": self.from_cluster,
            "GTM_TO": self.to_cluster,
            "GTM_FENCED": "true" if self.fenced else "false",
            "GTM_DEMOTE_OUTPUT": self.demote_output if self.role is HookRole.PROMOTE else "",
        }


class HookPermit(msgspec.Struct, frozen=True, kw_only=True):
    """`hooks/<cluster>/<id>/permit`: a manager's signed permission to start an order. It has a lease."""

    order: HookOrder
    nonce: str
    """The nonce of the agent's inventory."""


class HookState(StrEnum):
    PENDING = "pending"
    """No agent has claimed the order yet."""
    RUNNING = "running"
    """An agent has claimed the order. The state stays while the agent is down."""
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    NOT_STARTED = "not-started"
    """The order was rejected, cancelled or expired. The hook did not start and never will."""
    UNKNOWN = "unknown"
    """The hook may have run, but its result is lost."""


class HookResult(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`witnesses/<cluster>/hooks/<id>`. Viewers must not see `output`, `log_tail` or `printed_reasons`."""

    state: HookState
    reason: str = ""
    """Why the hook did not succeed. It never quotes the hook's log."""
    timeout_s: float = 0.0
    """The deadline of a running hook."""
    claimant: str = ""
    """The nonce of the agent that claimed a running hook."""
    data_age_s: float | None = None
    output: str = ""
    log_tail: str = ""
    database_role: DatabaseRole | None = None
    """A check's last `gtm-role` line, whether it passed or not. Stored results may lack it."""
    printed_reasons: tuple[str, ...] = ()
    """A check's last `gtm-reason` lines, without control characters."""
    is_writable: bool | None = None
    """A check's last `gtm-writable` line, whether it passed or not. Stored results may lack it."""

    @property
    def has_ended(self) -> bool:
        return self.state not in {HookState.PENDING, HookState.RUNNING}

    @property
    def write_problem(self) -> str:
        """Why a primary that takes no writes fails its check, whatever the exit code. Otherwise ''."""
        if self.database_role is DatabaseRole.PRIMARY and self.is_writable is False:
            return "it takes no writes" + (f" ({self.reason})" if self.reason else "")
        return ""


class InstalledHook(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    namespace: str
    name: str
    role: str = ""
    """The declared role, which may be invalid."""
    timeout_s: float = DEFAULT_TIMEOUT_S
    problem: str = ""
    """Why the hook cannot run in any role."""

    def problem_as(self, role: HookRole) -> str:
        """Return why the hook cannot run in this role, or an empty string."""
        if self.problem:
            return f"hook {self.namespace}/{self.name} cannot run: {self.problem}"
        if self.role != role:
            return f"hook {self.namespace}/{self.name} has the role {self.role!r}, not {role.value!r}"
        return ""


class HookInventory(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`clusters/<cluster>/hooks`. An agent that cannot run hooks writes none. It outlives its agent."""

    hooks: tuple[InstalledHook, ...] = ()
    namespace_problems: dict[str, str] = {}
    """Why no hook of a namespace can run."""
    nonce: str = ""
    """Changes when the agent restarts or the store loses history, which invalidates all earlier permits."""
    sets_site: bool = False
    """Whether the agent sets `GTM_SITE`. Without it, a check assumes that it runs at the standby."""

    def problem(self, namespace: str, name: str, role: HookRole) -> str:
        """Return why this hook cannot run in this role, or an empty string."""
        if namespace in self.namespace_problems:
            return self.namespace_problems[namespace]
        for hook in self.hooks:
            if (hook.namespace, hook.name) == (namespace, name):
                return hook.problem_as(role)
        return f"hook {namespace}/{name} is not installed"
