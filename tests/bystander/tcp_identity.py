# SPDX-License-Identifier: Apache-2.0
"""TCP ports that need an identity: a permitted caller's paths, and disturbances by other callers."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import partial

from gtm.identity.ca.authority import Authority, write_identity
from gtm.identity.spiffe_id import SpiffeId
from gtm.lab.setup.config_files import IDENTITY_TTL_S
from gtm.lab.setup.sidecars import WORKLOAD_DOMAIN
from gtm.xds.resources.listener._caller_chains import caller_alpn
from gtm.xds.resources.names import tcp_host
from tests.bystander.clients import TcpPath
from tests.bystander.fleet import Fleet, wait_until
from tests.bystander.injected import imported_path
from tests.bystander.manifests import (
    DATABASE,
    NEIGHBOUR,
    PROTECTED,
    TCP_PORT,
    Service,
    allow_accounts,
    strict_mtls,
    tcp_service,
)
from tests.bystander.operations import _apply, _delete
from tests.bystander.scene import Scene
from tests.bystander.traffic import TIMEOUT_S
from tests.support.ports import free_port
from tests.support.tls_clients import without_certificate
from tests.upgrade.fleet import wait_until_empty

_BYSTANDER = "orders"
"""The service account of the lab's sidecar in eu, whose token the injected caller shares."""
_OTHER_CALLERS = ("billing", "reports")
"""One sorts before the bystander, so that the bystander's filter chain changes its position."""
_DENIED_CLIENTS, _DENIED_ATTEMPTS = 4, 25
"""The concurrent clients on each path, and each client's connections."""


async def deploy(fleet: Fleet, *, has_injected_caller: bool) -> list[TcpPath]:
    """Add the services that admit only the bystander, and return its paths to them."""
    for service in PROTECTED:
        manifest = tcp_service(service, fleet.egress("eu", service).tcp_port)
        await fleet.apply([manifest, strict_mtls(service), allow_accounts(service, [_BYSTANDER])])
    return [_bystander_path(fleet, service, is_injected=has_injected_caller) for service in PROTECTED]


async def other_callers(scene: Scene) -> None:
    """Add and remove callers of the bystander's services. Only a removed caller's sessions may end."""
    services, accounts = (*PROTECTED, DATABASE), [_BYSTANDER]
    sessions = {account: {} for account in _OTHER_CALLERS}

    async def apply_accounts(detail: str) -> None:
        scene.announce(detail)
        await scene.fleet.apply([allow_accounts(service, accounts) for service in services])

    async with _single_active_bystanders(scene):
        with ExitStack() as stack:
            for account in scene.rng.sample(_OTHER_CALLERS, len(_OTHER_CALLERS)):
                accounts.append(account)
                await apply_accounts(f"add the caller {account}")
                for service in services:
                    path = _workload_path(scene.fleet, service, account)
                    await _wait_for(admitted=[path])
                    _, writer = sessions[account][path] = await path.connect()
                    stack.callback(writer.close)
                await scene.traffic.settle()
            for account in scene.rng.sample(_OTHER_CALLERS, len(_OTHER_CALLERS)):
                for path, session in sessions[account].items():
                    if await _is_closed(*session):
                        scene.run.errors.append(f"a session on {path.name} ended while it was permitted")
                accounts.remove(account)
                await apply_accounts(f"remove the caller {account}")
                for path, session in sessions[account].items():
                    await wait_until(partial(_is_closed, *session), f"the session on {path.name} to end")
                await scene.traffic.settle()


@asynccontextmanager
async def _single_active_bystanders(scene: Scene) -> AsyncIterator[None]:
    fleet, manifest = scene.fleet, tcp_service(DATABASE, free_port())
    mode = scene.rng.choice(["manual", "leader"])
    manifest["spec"]["routing"] = {"singleActive": mode}
    resources = [manifest, strict_mtls(DATABASE), allow_accounts(DATABASE, [_BYSTANDER])]

    async def open_in_us() -> list[str]:
        async with fleet.client() as api:
            await api.switchover(str(DATABASE.key), "us")
        return []

    scene.announce(f"add {DATABASE.key} with singleActive: {mode}")
    await fleet.apply(resources)
    await wait_until_empty(open_in_us)
    remote = _bystander_path(fleet, DATABASE, is_injected=scene.has_injected_caller)
    async with scene.traffic.on([remote, _workload_path(fleet, DATABASE, _BYSTANDER, cluster="us")]):
        yield
    await _delete(scene, resources)


async def neighbour_identity(scene: Scene) -> None:
    """Turn identity on and off for another service, which shares the gateways' and sidecar's listeners."""
    fleet, plaintext = scene.fleet, _plaintext_path(scene.fleet, NEIGHBOUR)
    permitted = _bystander_path(fleet, NEIGHBOUR, is_injected=scene.has_injected_caller)
    manifest = tcp_service(NEIGHBOUR, plaintext.tcp_port)
    await _apply(scene, manifest)
    await _wait_for(admitted=[plaintext])
    policies = [strict_mtls(NEIGHBOUR), allow_accounts(NEIGHBOUR, [_BYSTANDER])]
    for policy in scene.rng.sample(policies, len(policies)):
        await _apply(scene, policy)
        await _wait_for(admitted=[permitted], denied=[plaintext])
    for policy in scene.rng.sample(policies, len(policies)):
        await _delete(scene, [policy])
    await _wait_for(admitted=[plaintext])
    await _delete(scene, [manifest])


async def denied_callers(scene: Scene) -> None:
    """Denied callers dial the bystander's services, and the bystander dials a service that denies it."""
    fleet, stranger = scene.fleet, "stranger"
    own = _bystander_path(fleet, NEIGHBOUR, is_injected=scene.has_injected_caller)
    manifest = tcp_service(NEIGHBOUR, free_port())
    scene.announce(f"add {NEIGHBOUR.key}, which admits {_BYSTANDER} and then denies it")
    await fleet.apply([manifest, allow_accounts(NEIGHBOUR, [_BYSTANDER])])
    await _wait_for(admitted=[own])  # The sidecar now sends these connections to the gateways.
    policy = allow_accounts(NEIGHBOUR, [stranger])
    await fleet.apply([policy])
    await _wait_for(admitted=[_workload_path(fleet, NEIGHBOUR, stranger)], denied=[own])
    await scene.traffic.settle()
    paths = [own]
    for service in PROTECTED:
        paths += [
            _plaintext_path(fleet, service),
            _workload_path(fleet, service, stranger),
            _workload_path(fleet, service, stranger, claims=_BYSTANDER),
            _workload_path(fleet, service, None, claims=_BYSTANDER),
        ]

    async def dial(path: TcpPath) -> None:
        for _ in range(_DENIED_ATTEMPTS):
            if await _is_admitted(path):
                scene.run.errors.append(f"a denied caller reached the server on {path.name}")
                return
            scene.run.counts["denied connections"] += 1

    scene.announce(f"{len(paths) * _DENIED_CLIENTS * _DENIED_ATTEMPTS} connections of denied callers")
    await asyncio.gather(*map(dial, paths * _DENIED_CLIENTS))
    await scene.traffic.settle()
    await _delete(scene, [manifest, policy])


def _bystander_path(fleet: Fleet, service: Service, *, is_injected: bool) -> TcpPath:
    return imported_path(service) if is_injected else _workload_path(fleet, service, _BYSTANDER)


def _plaintext_path(fleet: Fleet, service: Service) -> TcpPath:
    egress = fleet.egress("eu", service)
    return TcpPath(egress.name, egress.address, egress.tcp_port)


def _workload_path(
    fleet: Fleet, service: Service, account: str | None, *, claims: str = "", cluster: str = "eu"
) -> TcpPath:
    """Connect as a sidecar does, with the account's certificate. `claims` is another account for the ALPN."""
    context, egress = without_certificate(), fleet.egress(cluster, service)
    context.set_alpn_protocols([caller_alpn(f"/ns/shop/sa/{claims or account}")])
    if account:
        authority = Authority.open(fleet.paths.ca_dir(WORKLOAD_DOMAIN))
        issued = authority.issue(SpiffeId(WORKLOAD_DOMAIN, f"/ns/shop/sa/{account}"), ttl_s=IDENTITY_TTL_S)
        directory = fleet.paths.identity(f"caller-{account}")
        write_identity(directory, issued)
        context.load_cert_chain(directory / "svid.pem", directory / "key.pem")
    caller = (account or "anonymous") + (f"-as-{claims}" if claims else "")
    server_name = tcp_host(service.key, TCP_PORT)
    return TcpPath(f"{cluster}-{caller}>{service.name}", egress.address, egress.port, context, server_name)


async def _is_closed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """Make one exchange. Raises TimeoutError if the session neither responds nor ends."""
    with suppress(ConnectionError, ssl.SSLError):
        writer.write(b"x")
        return not await asyncio.wait_for(reader.read(1), TIMEOUT_S)
    return True


async def _is_admitted(path: TcpPath) -> bool:
    with suppress(ConnectionError, ssl.SSLError):
        reader, writer = await asyncio.wait_for(path.connect(), TIMEOUT_S)
        with closing(writer):
            return not await _is_closed(reader, writer)
    return False


async def _wait_for(*, admitted: Sequence[TcpPath], denied: Sequence[TcpPath] = ()) -> None:
    async def is_expected(path: TcpPath) -> bool:
        return await _is_admitted(path) == (path in admitted)

    for path in (*admitted, *denied):
        verb = "open" if path in admitted else "close"
        await wait_until(partial(is_expected, path), f"{path.name} to {verb}")
