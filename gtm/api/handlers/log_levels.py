# SPDX-License-Identifier: Apache-2.0
"""The HTTP handlers that read and override a gateway's log levels, through etcd and the gateway's agent."""

import asyncio
import contextlib
import time

import msgspec
from aiohttp import web

from gtm.api.handlers.changes import ReasonedRequest, actor_of
from gtm.api.http.responses import UpstreamError, json_response, read_body
from gtm.control.errors import NotFound, sanitize_input
from gtm.control.manager_protocol import Manager
from gtm.control.writes import transactions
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


class NewLogLevels(ReasonedRequest, kw_only=True):
    """Body of `POST gateways/<cluster>/<name>/log`."""

    levels: LogLevelByLogger
    """The level of each named logger. `*` stands for all other loggers."""
    for_s: LogOverrideSeconds = DEFAULT_DURATION_S
    """Seconds until the gateway restores its original levels."""


class GatewayLogLevelHandlers:
    """Handlers for the log levels of gateways."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def show(self, request: web.Request) -> web.Response:
        """Show the log levels of each replica of a gateway."""
        return json_response(await self._query(*self._gateway(request)))

    async def override(self, request: web.Request) -> web.Response:
        """Set a gateway's log levels for a limited time. This replaces an earlier override."""
        body = await read_body(request, NewLogLevels)
        actor = actor_of(request, body.reason)
        cluster, name = self._gateway(request)
        if not body.levels:
            raise ConfigError(["levels: is empty; name a logger, or use DELETE to restore the levels"])
        replicas = (await self._query(cluster, name)).replicas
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
        return await self._write(
            cluster, name, msgspec.json.encode(override), actor, "set-log-level", details
        )

    async def reset(self, request: web.Request) -> web.Response:
        """End a gateway's log level override now."""
        actor = actor_of(request, (await read_body(request, ReasonedRequest)).reason)
        return await self._write(*self._gateway(request), b"", actor, "reset-log-level", {})

    def _gateway(self, request: web.Request) -> tuple[str, str]:
        cluster = request.match_info["cluster"]
        name = request.match_info["name"]
        if name not in self._manager.world.gateways.get(cluster, {}):
            shown = sanitize_input(f"{cluster}/{name}")
            raise NotFound([f"{shown}: there is no such gateway; see `gtm xds status`"])
        return cluster, name

    async def _write(
        self,
        cluster: str,
        gateway_name: str,
        encoded_record: bytes,
        actor: transactions.Actor,
        audit_action: str,
        extra_audit_details: dict[str, object],
    ) -> web.Response:
        manager = self._manager
        put = Put(keys.log_override(cluster, gateway_name), encoded_record)
        audit_details = {"gateway": f"{cluster}/{gateway_name}", **extra_audit_details}
        committed = await transactions.commit(
            manager.store, manager.world, [], [put], actor, audit_action, audit_details
        )
        return json_response(await self._wait_for_agent_report(cluster, gateway_name, committed.revision))

    async def _query(self, cluster: str, gateway_name: str) -> GatewayLogLevels:
        committed = await self._manager.store.commit([], [Put(keys.log_query(cluster, gateway_name), b"")])
        return await self._wait_for_agent_report(cluster, gateway_name, committed.revision)

    async def _wait_for_agent_report(
        self, cluster: str, gateway_name: str, min_store_revision: int
    ) -> GatewayLogLevels:
        """Wait for the agent's response. Raises UpstreamError unless some replica reported its levels."""
        deadline = time.monotonic() + _REPLY_TIMEOUT_S
        while (
            report := await self._report(cluster, gateway_name)
        ) is None or report.revision < min_store_revision:
            if time.monotonic() > deadline:
                raise UpstreamError(
                    f"{cluster}: its agent did not respond; check that it runs, and upgrade it if it is "
                    "older than the managers"
                )
            await asyncio.sleep(_POLL_S)
        errors = [
            f"{node_id}: {replica.error}" for node_id, replica in report.replicas.items() if replica.error
        ]
        if len(errors) == len(report.replicas):
            raise UpstreamError(
                errors[0] if errors else f"{gateway_name}: no Envoy is connected to the agent"
            )
        return report

    async def _report(self, cluster: str, gateway_name: str) -> GatewayLogLevels | None:
        entry = await read_entry(self._manager.store, keys.log_report(cluster, gateway_name))
        with contextlib.suppress(msgspec.MsgspecError):  # the agent overwrites an unreadable record
            return msgspec.json.decode(entry.value, type=GatewayLogLevels) if entry else None
        return None
