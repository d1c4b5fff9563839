# SPDX-License-Identifier: Apache-2.0
"""The handlers that add, drain and remove one server of a Servers resource.

Each edits the latest version, and starts again if another manager wrote first. It then waits for the agent's
report, so that a caller may stop a server as soon as the response says that it is drained.
"""

import asyncio
import dataclasses
import os
from collections.abc import Callable
from functools import partial
from typing import Annotated
from weakref import WeakKeyDictionary

import msgspec
from aiohttp import web

from gtm.api.adapter import Routes, require_reason, service_in_path
from gtm.api.handlers.changes import ReasonedRequest
from gtm.api.http.responses import Forbidden
from gtm.api.http.route import REASON_IF_FORCED
from gtm.api.roles import Caller, Role
from gtm.api.schemas.servers import ServerResult
from gtm.control.api_backend import ApiBackend
from gtm.control.manager import wait_for_state
from gtm.control.safety.assessment import assess
from gtm.control.safety.change import Change, Origin
from gtm.control.safety.commit import commit_change, state_of
from gtm.control.safety.runner import run_in_turn
from gtm.control.servers import edits
from gtm.control.servers.edits import AddOptions, ServerEdit, ServerRef
from gtm.control.servers.foreign_addresses import RequestSource, why_foreign
from gtm.control.servers.observation import observe
from gtm.control.writes import audit_store
from gtm.control.writes.file_ownership import check_file_owned
from gtm.control.writes.transactions import Actor
from gtm.model.errors import StaleWrite
from gtm.model.hold import HoldKind
from gtm.model.ids import ClusterName, ServiceKey
from gtm.model.plan import RoutingPlan
from gtm.model.server_state import ServerState
from gtm.model.syntax.special_addresses import connected_address
from gtm.model.world import World
from gtm.policy.analysis.servers import findings_about
from gtm.runtime.retry import Backoff
from gtm.store.protocol import Store

_RETRY_FOR_S = 60.0
_PROXY_HEADERS = ("Forwarded", "Via", "X-Forwarded-For", "X-Real-IP")
_turns = WeakKeyDictionary[Store, asyncio.Lock]()
"""One manager's edits take turns, so that only different managers can conflict."""


class ServerRequest(ReasonedRequest, kw_only=True):
    """Body of the requests that drain and remove a server."""

    address: str
    """The server's IP address."""
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]
    """The server's port."""
    cluster: ClusterName = ""
    """The server's cluster. It is required to add a server, or if several clusters list the address."""
    allow: tuple[HoldKind, ...] = ()
    """The kinds of hold to accept. Requires a reason."""
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=300)] = 15.0
    """How long to wait for the agent's report."""


class AddServerRequest(ServerRequest, kw_only=True):
    """Body of the request that adds a server."""

    labels: dict[str, str] = msgspec.field(default_factory=dict)
    """Labels to set. A listed server keeps its other labels."""
    zone: str = ""
    """Zone within the cluster's region."""
    service_port: Annotated[int, msgspec.Meta(ge=0, le=65535)] = 0
    """The port of the GlobalService that the server serves. The default is its first port."""
    http_path: str = ""
    """A path to check instead of only connecting. Only the service's first server sets the check."""
    undrain: bool = False
    """Return the server to service if it is drained."""


routes = Routes()


@routes.post("servers/{namespace}/{name}/add", REASON_IF_FORCED, scope=service_in_path)
async def add_server(
    manager: ApiBackend,
    key: ServiceKey,
    body: AddServerRequest,
    actor: Actor,
    caller: Caller,
    request: web.Request,
) -> ServerResult:
    """Register a server of a service. Repeating the request changes nothing.

    A caller that is limited to namespaces can add only the address from which it connects, or one that the
    namespace already lists in that cluster.
    """
    source = _source_of(request)
    options = AddOptions(
        labels=body.labels,
        zone=body.zone,
        service_port=body.service_port,
        http_path=body.http_path,
        undrain=body.undrain,
    )

    def add(world: World, ref: ServerRef) -> ServerEdit:
        edit = edits.add_server(world, ref, options)
        listed = edit.before.spec.endpoints if edit.before else ()
        is_new = edit.after and len(edit.after.spec.endpoints) > len(listed)
        is_limited = caller.namespaces is not None
        if is_limited and edit.after and is_new and (reason := why_foreign(world, ref, edit.after, source)):
            raise Forbidden(
                f"{caller} may not add this server: {reason}. An operator of all namespaces must add it "
                f"once, with `gtm server add {key} {ref.socket} --cluster {ref.cluster}`."
            )
        return edit

    return await _run(manager, key, body, actor, caller, add)


@routes.post("servers/{namespace}/{name}/drain", REASON_IF_FORCED, scope=service_in_path)
async def drain_server(
    manager: ApiBackend, key: ServiceKey, body: ServerRequest, actor: Actor, caller: Caller
) -> ServerResult:
    """Stop sending new requests to a registered server."""
    return await _run(manager, key, body, actor, caller, edits.drain_server)


@routes.post("servers/{namespace}/{name}/remove", REASON_IF_FORCED, scope=service_in_path)
async def remove_server(
    manager: ApiBackend, key: ServiceKey, body: ServerRequest, actor: Actor, caller: Caller
) -> ServerResult:
    """Remove a registered server. Repeating the request changes nothing."""
    return await _run(manager, key, body, actor, caller, edits.remove_server)


def _source_of(request: web.Request) -> RequestSource:
    """Anyone can write a proxy's header, so it never supplies an address, and only discredits the peer's."""
    address = request.remote or ""
    is_local = not address or connected_address(address).is_loopback
    if is_local or any(name in request.headers for name in _PROXY_HEADERS):
        return RequestSource(address=address, intermediary="a proxy or a tunnel")
    if "KUBERNETES_SERVICE_HOST" in os.environ:  # By default, a Service gives clients a node's address.
        return RequestSource(address=address, intermediary="a Kubernetes Service")
    return RequestSource(address=address)


async def _run(
    manager: ApiBackend,
    key: ServiceKey,
    body: ServerRequest,
    actor: Actor,
    caller: Caller,
    make_edit: Callable[[World, ServerRef], ServerEdit],
) -> ServerResult:
    if body.allow:
        require_reason(body.reason, "--allow")
    ref = ServerRef(
        service=key, address=edits.parse_address(body.address), port=body.port, cluster=body.cluster
    )
    request = Change(
        origin=Origin.APPLY,
        allowed=frozenset(body.allow),
        is_by_admin=caller.role.includes(Role.ADMIN),
        only_related_findings=True,
    )
    attempt = partial(_write, manager, request, actor, lambda world: make_edit(world, ref))
    async with _turns.setdefault(manager.store, asyncio.Lock()):
        edit = await Backoff(0.02, 1.0).call(attempt, retry_on=StaleWrite, timeout_s=_RETRY_FOR_S)
    state, detail = ServerState.REMOVED, ""
    if edit.cluster:
        state, detail = await _await_report(
            manager, dataclasses.replace(ref, cluster=edit.cluster), body.wait_s
        )
    world = manager.world
    findings = findings_about(edit.after, world.global_services(), world.clusters()) if edit.after else ()
    return ServerResult(
        cluster=edit.cluster,
        changed=edit.after != edit.before,
        state=state,
        detail=detail,
        warnings=[*edit.warnings, *map(str, findings)],
    )


async def _write(
    manager: ApiBackend, request: Change, actor: Actor, make_edit: Callable[[World], ServerEdit]
) -> ServerEdit:
    world, plan = await _latest_state(manager)
    edit = make_edit(world)
    if edit.after is not None and edit.after != edit.before:
        check_file_owned(manager, [edit.after], (), dry_run=False)
        origin = Origin.REGISTRATION if edit.is_registration else Origin.APPLY
        change = dataclasses.replace(request, origin=origin, documents=[edit.after])
        assessment = await run_in_turn(partial(assess, world, change, plan))
        await commit_change(manager.store, state_of(manager), assessment, actor)
    return edit


async def _latest_state(manager: ApiBackend) -> tuple[World, RoutingPlan | None]:
    """Every change of resources appends to the audit log."""
    return await state_of(manager)((await audit_store.read_head(manager.store)).mod_revision)


async def _await_report(manager: ApiBackend, ref: ServerRef, wait_s: float) -> tuple[ServerState, str]:
    await _latest_state(manager)
    await wait_for_state(manager, lambda world: observe(world, ref), wait_s)
    silence = f"the agent of {ref.cluster} has not confirmed the list within {wait_s:g} s"
    return observe(manager.world, ref) or (ServerState.UNKNOWN, silence)
