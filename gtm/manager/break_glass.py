# SPDX-License-Identifier: Apache-2.0
"""`--break-glass`: runs the API inside the CLI, directly against etcd, when no manager is reachable.

It uses the manager's handlers, so safety checks, transactions and audit records are the same. It serves no
data plane, writes no ledger record and does not vote. etcd credentials are the only authorization: the API
listens on a Unix socket in a temporary directory that only the current user can open.
"""

import asyncio
import hashlib
import os
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import aiohttp
from aiohttp import web
from prometheus_client import CollectorRegistry

from gtm.api.app import api_application
from gtm.api.auth.middleware import Authenticator
from gtm.api.client import REQUEST_TIMEOUT_S, ApiClient
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.control.api_backend import ApiBackend
from gtm.identity.sources.expiry import require_valid_etcd
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.spiffe_id import OPERATOR
from gtm.manager.planning.cycle import Cycle, next_cycle
from gtm.model.errors import ConfigError, StoreUnavailable
from gtm.model.plan import RoutingPlan
from gtm.model.problem import Problem
from gtm.model.world import World
from gtm.monitor.witness.peer_lineages import PeerLineages
from gtm.runtime.waiting import cancel_and_wait, wait_for_event
from gtm.store.etcd.channel import EtcdClientConfig, TlsFiles
from gtm.store.etcd.compaction import EtcdMaintenance
from gtm.store.etcd.fenced_store import FencedEtcdStore
from gtm.store.etcd.space import Database
from gtm.store.etcd.store import EtcdStore
from gtm.store.follower import Follower
from gtm.store.known_lineages import KnownLineages
from gtm.store.protocol import Store

_INITIAL_READ_TIMEOUT_S = 15.0
"""Time limit for the initial read from etcd."""


class FixedCallerAuthenticator(Authenticator):
    """Authenticates every request as `caller`. Use it only on a socket that is private to that user."""

    def __init__(self, caller: Caller) -> None:
        super().__init__("")
        self._fixed_caller = caller

    async def _identify(self, _request: web.Request) -> Caller:
        return self._fixed_caller


class BreakGlassBackend(ApiBackend):
    """Plans locally, and writes only what API requests ask for."""

    name = "break-glass"
    heartbeat_s = 5.0

    def __init__(self, store: Store) -> None:
        self.store = store
        self._follower = Follower(store, registry=CollectorRegistry())
        self._cycle = Cycle()
        self._latest_world: World | None = None
        self._wake = asyncio.Event()
        self._planned = asyncio.Event()
        self._listeners: set[Callable[[object], None]] = set()

    @property
    def world(self) -> World:
        return self._cycle.world

    @property
    def plan(self) -> RoutingPlan:
        """The plan that a manager would compute from the current state."""
        return self._cycle.plan

    @property
    def connected(self) -> bool:
        return self._follower.connected

    @property
    def ready(self) -> bool:
        return bool(self._cycle.plan_digest)

    def state_age_s(self) -> float:
        """Return 0, because the state was just read."""
        return 0.0

    def has_caught_up(self, revision: int) -> bool:
        return self._follower.is_included(revision, self.world)

    def digests(self) -> dict[str, Any]:
        """Return only the plan digest, because no data plane is served."""
        return {"plan": self._cycle.plan_digest, "table": None, "assignments": {}}

    def settled(self) -> bool:
        """Return whether the plan reflects the latest state."""
        return self.ready and self._cycle.settled and not self._wake.is_set()

    def faults(self) -> list[Problem]:
        """Return no errors, because a planning failure ends the command."""
        return []

    def findings(self) -> list[str]:
        """Return a warning that changes take effect only when a manager or DNS node is running."""
        return [
            "connected directly to etcd; changes affect traffic only once a manager or DNS node reads them"
        ]

    async def measured_database(self) -> Database | None:
        """Measure on request, because no monitor runs."""
        if not isinstance(self.store, EtcdStore):
            return None
        maintenance = EtcdMaintenance(self.store, CollectorRegistry(), retention_s=None)
        await maintenance.step()
        return maintenance.database

    def subscribe(self, listener: Callable[[object], None]) -> Callable[[], None]:
        self._listeners.add(listener)
        return lambda: self._listeners.discard(listener)

    async def wait_for_first_plan(self, timeout_s: float = _INITIAL_READ_TIMEOUT_S) -> None:
        """Wait for the first plan. Raises StoreUnavailable if etcd does not respond in time."""
        if not await wait_for_event(self._planned, timeout_s):
            if self._follower.is_superseded:
                raise StoreUnavailable(
                    "etcd is unreachable, or a takeover or restore has superseded it; "
                    "set GTM_ETCD to a current member"
                )
            raise StoreUnavailable(
                "etcd is unreachable; check GTM_ETCD and --identity. If a lost site took etcd's quorum "
                "with it, run `gtm takeover SITE` with the surviving site"
            )

    async def run(self) -> None:
        """Watch the store and plan until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follower.run(self._on_world))
            group.create_task(self._plan())

    def _on_world(self, world: World, _changed_keys: frozenset[str]) -> None:
        if self._latest_world is None and not self.store.reachable():
            return  # one member's copy is no basis for a change
        self._latest_world = world
        self._wake.set()

    async def _plan(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            assert self._latest_world is not None
            cycle = await asyncio.to_thread(next_cycle, self._cycle, self._latest_world)
            while cycle.has_removal_only_plans:
                cycle = await asyncio.to_thread(next_cycle, cycle, self._latest_world)
            self._cycle = cycle
            self._planned.set()
            for listener in list(self._listeners):
                listener(cycle)


def _fleet_state_dir(identity: IdentityFiles) -> Path:
    """Return the user's directory for one fleet. Its CA tells it from fleets with the same names."""
    state_home = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    fleet = hashlib.sha256(identity.bundle_path.read_bytes()).hexdigest()[:16]
    return Path(state_home) / "gtm" / "break-glass" / fleet


class BreakGlassClient(ApiClient):
    """An API client that runs its own in-process API server. `etcd_endpoints` are etcd's, as host:port.

    Set `plaintext` for a local etcd without TLS. The timeouts limit the initial read from etcd, and the wait
    for managers and DNS nodes to report a takeover.
    """

    scheme = "http"

    def __init__(
        self,
        etcd_endpoints: Sequence[str],
        identity_dir: Path,
        *,
        plaintext: bool = False,
        read_timeout_s: float = _INITIAL_READ_TIMEOUT_S,
        peer_timeout_s: float | None = None,
    ) -> None:
        super().__init__(["etcd"], identity_dir)
        files = self._files = IdentityFiles(identity_dir)
        kind, name = files.load().spiffe_id.role() or ("", "")
        if kind != OPERATOR:
            raise ConfigError(
                [
                    (
                        f"--break-glass: {identity_dir} isn't an operator's identity; only operators may "
                        "write to etcd"
                    )
                ]
            )
        tls = TlsFiles(ca=files.bundle_path, certificate=files.svid_path, key=files.key_path)
        self._options = EtcdClientConfig(tuple(etcd_endpoints), tls=None if plaintext else tls)
        self._caller = Caller(name=name, role=Role.ADMIN, auth_method=AuthMethod.BREAK_GLASS)
        self._read_timeout_s = read_timeout_s
        self._peer_timeout_s = peer_timeout_s
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            lineages = KnownLineages(_fleet_state_dir(self._files))
            ask_peers = partial(PeerLineages(lineages, self._files).ask, timeout_s=self._peer_timeout_s)
            store = FencedEtcdStore(self._options, CollectorRegistry(), lineages, ask_peers)
            stack.push_async_callback(store.close)
            backend = BreakGlassBackend(store)
            backend_task = asyncio.create_task(backend.run())
            stack.push_async_callback(cancel_and_wait, backend_task)
            if tls := self._options.tls:
                await require_valid_etcd(self._options.endpoints, tls.certificate, tls.key)
            await backend.wait_for_first_plan(self._read_timeout_s)
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gtm-")))
            application = api_application(
                backend, CollectorRegistry(), authenticator=FixedCallerAuthenticator(self._caller)
            )
            runner = web.AppRunner(application, access_log=None, shutdown_timeout=1.0)
            stack.push_async_callback(runner.cleanup)
            await runner.setup()
            await web.UnixSite(runner, str(directory / "api")).start()
            self._session = await stack.enter_async_context(
                aiohttp.ClientSession(
                    connector=aiohttp.UnixConnector(str(directory / "api")),
                    timeout=aiohttp.ClientTimeout(total=REQUEST_TIMEOUT_S),
                )
            )
            self._stack = stack.pop_all()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stack.aclose()
