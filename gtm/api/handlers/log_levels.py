# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers that read and override a gateway's log levels, through etcd and the gateway's agent."""

import asyncio
import contextlib
import time

import msgspec

from gtm.api.adapter import Routes
from gtm.api.handlers.changes import ReasonedRequest
from gtm.api.http.responses import UpstreamError
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.manager import Manager
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.model.errors import ConfigError
from gtm.model.log_levels import (
    ALL_LOGGERS,
    DEFAULT_DURATION_S,
    GatewayLogLevels,
    LogLevelByLogger,
    LogOverride,
    LogOverrideSeconds,
)
from gtm.settings.validation_errors import suggest_name
from gtm.store import keys
from gtm.store.protocol import Put
from gtm.store.ranges import read_entry

_REPLY_TIMEOUT_S = 13.0
"""Longer than an agent waits for an Envoy. Two such waits fit into the client's timeout."""
_POLL_S = 0.2
_LOG = "gateways/{cluster}/{name}/log"


class NewLogLevels(ReasonedRequest, kw_only=True):
    """Body of `POST gateways/<cluster>/<name>/log`."""

    levels: LogLevelByLogger
    """The level of each named logger. `*` stands for all other loggers."""
    for_s: LogOverrideSeconds = DEFAULT_DURATION_S
    """Seconds until the gateway restores its original levels."""


routes = Routes()


@routes.get(_LOG)
async def show(manager: Manager, cluster: str, name: str) -> GatewayLogLevels:
    """Show the log levels of each replica of a gateway."""
    _require_gateway(manager, cluster, name)
    return await _query(manager, cluster, name)


@routes.post(_LOG, ignores_force=True)
async def override(
    manager: Manager, cluster: str, name: str, body: NewLogLevels, actor: Actor
) -> GatewayLogLevels:
    """Set a gateway's log levels for a limited time. This replaces an earlier override."""
    _require_gateway(manager, cluster, name)
    if not body.levels:
        raise ConfigError(["levels: is empty; name a logger, or use DELETE to restore the levels"])
    replicas = (await _query(manager, cluster, name)).replicas
    known = sorted({logger for replica in replicas.values() for logger in replica.levels})
    if unknown := sorted(body.levels.keys() - {ALL_LOGGERS, *known}):
        raise ConfigError(
            [
                f"{name} has no logger {sanitize_input(logger)}; {suggest_name(logger, known)}"
                for logger in unknown
            ]
        )
    override = LogOverride(levels=body.levels, for_s=body.for_s, until_s=time.time() + body.for_s)
    details = {"levels": body.levels, "for_s": body.for_s}
    return await _write(
        manager, cluster, name, msgspec.json.encode(override), actor, "set-log-level", details
    )


@routes.delete(_LOG, ignores_force=True)
async def reset(
    manager: Manager, cluster: str, name: str, body: ReasonedRequest, actor: Actor
) -> GatewayLogLevels:
    """End a gateway's log level override now."""
    _require_gateway(manager, cluster, name)
    return await _write(manager, cluster, name, b"", actor, "reset-log-level", {})


def _require_gateway(manager: Manager, cluster: str, name: str) -> None:
    if name not in manager.world.gateways.get(cluster, {}):
        shown = sanitize_input(f"{cluster}/{name}")
        raise NotFound([f"{shown}: there is no such gateway; see `gtm xds status`"])


async def _write(
    manager: Manager,
    cluster: str,
    gateway_name: str,
    encoded_record: bytes,
    actor: Actor,
    audit_action: str,
    extra_audit_details: dict[str, object],
) -> GatewayLogLevels:
    put = Put(keys.log_override(cluster, gateway_name), encoded_record)
    audit_details = {"gateway": f"{cluster}/{gateway_name}", **extra_audit_details}
    committed = await transactions.commit(
        manager.store, manager.world, [], [put], actor, audit_action, audit_details
    )
    return await _wait_for_agent_report(manager, cluster, gateway_name, committed.revision)


async def _query(manager: Manager, cluster: str, gateway_name: str) -> GatewayLogLevels:
    committed = await manager.store.commit([], [Put(keys.log_query(cluster, gateway_name), b"")])
    return await _wait_for_agent_report(manager, cluster, gateway_name, committed.revision)


async def _wait_for_agent_report(
    manager: Manager, cluster: str, gateway_name: str, min_store_revision: int
) -> GatewayLogLevels:
    """Wait for the agent's response. Raises UpstreamError unless some replica reported its levels."""
    deadline = time.monotonic() + _REPLY_TIMEOUT_S
    while (
        report := await _report(manager, cluster, gateway_name)
    ) is None or report.revision < min_store_revision:
        if time.monotonic() > deadline:
            raise UpstreamError(
                f"{cluster}: its agent did not respond; check that it runs, and upgrade it if it is "
                "older than the managers"
            )
        await asyncio.sleep(_POLL_S)
    errors = [f"{node_id}: {replica.error}" for node_id, replica in report.replicas.items() if replica.error]
    if len(errors) == len(report.replicas):
        raise UpstreamError(errors[0] if errors else f"{gateway_name}: no Envoy is connected to the agent")
    return report


async def _report(manager: Manager, cluster: str, gateway_name: str) -> GatewayLogLevels | None:
    entry = await read_entry(manager.store, keys.log_report(cluster, gateway_name))
    with contextlib.suppress(msgspec.MsgspecError):  # the agent overwrites an unreadable record
        return msgspec.json.decode(entry.value, type=GatewayLogLevels) if entry else None
    return None
