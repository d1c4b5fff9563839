# SPDX-License-Identifier: Apache-2.0
"""One run of the renewal job: reads Secrets and etcd, applies the renewal rules, and writes the results.

A run keeps no state, and every write is a compare-and-swap, so runs may be interrupted or overlap. An error
in one Secret does not stop the renewal of the others.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Protocol

import structlog

from gtm.identity.spiffe_id import DNS
from gtm.model.errors import GtmError, StaleWrite, WireError
from gtm.model.ids import DocumentKey
from gtm.renewal import agent_request, tie_breaker_request
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import DEFAULT_LIFETIME, IdentitySecret
from gtm.renewal.tie_breaker_request import IDENTITY_DIRS, TieBreakerHost
from gtm.store import keys
from gtm.store.protocol import Compare, Entry, Put, Store

log = structlog.get_logger()

OVERDUE_AFTER = 1 / 2
"""The share of its lifetime after which an agent's certificate counts as overdue, and the run fails."""

StoreOpener = Callable[[IdentitySecret], AbstractAsyncContextManager[Store]]
"""Connects to etcd with an identity."""
_Signer = Callable[[bytes, CaSecret, datetime, timedelta], bytes | None]


class SecretReaderWriter(Protocol):
    """The Secrets of one namespace. Both methods raise GtmError."""

    async def read(self, name: str) -> Mapping[str, bytes]:
        """Return a Secret's data."""

    async def write(self, name: str, data: Mapping[str, bytes]) -> None:
        """Replace a Secret's data, unless it has changed since this object last read or wrote it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretRenewalSettings:
    """The Secrets of one Helm release. An empty name turns its task off."""

    ca_secret_name: str = ""
    """The CA whose key is in this cluster."""
    identity_secret_names: tuple[str, ...] = ()
    """The identities that `ca_secret_name` renews."""
    manager_secret_name: str = ""
    """The identity that reads the agents' requests from etcd, for `ca_secret_name` to sign."""
    agent_secret_name: str = ""
    """The agent's control plane identity, which is renewed through etcd unless the CA key is local."""
    control_ca_secret_name: str = ""
    """The control plane's trust bundle, for `agent_secret_name`."""
    lifetime: timedelta = DEFAULT_LIFETIME
    tie_breaker: TieBreakerHost | None = None
    """The VM whose requests are signed together with the agents'."""


async def run_renewal(
    settings: SecretRenewalSettings, secrets: SecretReaderWriter, open_store: StoreOpener, now: datetime
) -> list[str]:
    """Renew every certificate that is due, and return the errors that need an operator."""
    run = _RenewalRun(settings, secrets, open_store, now)
    if settings.ca_secret_name:
        with run.recording_errors(f"Secret {settings.ca_secret_name}"):
            await run.renew_with_local_ca(await run.read_ca(settings.ca_secret_name))
    if settings.agent_secret_name:
        with run.recording_errors(f"Secret {settings.control_ca_secret_name}"):
            control_ca = await run.read_ca(settings.control_ca_secret_name)
            with run.recording_errors(f"Secret {settings.agent_secret_name}"):
                await run.renew_agent(control_ca)
    return run.errors


async def renew_tie_breaker(
    identities: SecretReaderWriter, open_store: StoreOpener, now: datetime
) -> list[str]:
    """Renew the certificates of a tie-breaker's VM, and return the errors that need an operator."""
    run = _RenewalRun(SecretRenewalSettings(), identities, open_store, now)
    for name in IDENTITY_DIRS.values():
        with run.recording_errors(f"identity {name}"):
            await run.renew_tie_breaker(name)
    return run.errors


@dataclass(frozen=True, slots=True, kw_only=True)
class _Requester:
    """How an identity without a local CA key asks for its next certificate."""

    site: str
    key: str
    etcd_identity: IdentitySecret
    build_request: Callable[[IdentitySecret], bytes]
    requirement: str
    """The condition under which the managers' sites respond."""
    reissue_advice: str


class _RenewalRun:
    def __init__(
        self,
        settings: SecretRenewalSettings,
        secrets: SecretReaderWriter,
        open_store: StoreOpener,
        now: datetime,
    ) -> None:
        self._settings = settings
        self._secrets = secrets
        self._open_store = open_store
        self._now = now
        self.errors: list[str] = []

    @contextmanager
    def recording_errors(self, error_subject: str) -> Iterator[None]:
        """Record an error in the block, and continue after it."""
        try:
            yield
        except GtmError as error:
            self.errors.append(f"{error_subject}: {error}")

    async def read_ca(self, secret_name: str) -> CaSecret:
        ca = CaSecret.from_data(await self._secrets.read(secret_name))
        if ca.expires_soon(self._now):
            self.errors.append(
                f"Secret {secret_name}: the root CA of {ca.trust_domain} is valid only until "
                f"{ca.not_after:%Y-%m-%d %H:%M} UTC, and so are its certificates; rotate the root"
            )
        return ca

    async def renew_with_local_ca(self, ca: CaSecret) -> None:
        ca.signer(self._now)  # Report a missing key at the first run, not when a certificate is due.
        for name in self._settings.identity_secret_names:
            with self.recording_errors(f"Secret {name}"):
                identity = await self._read(name)
                await self._save(
                    name, identity, identity.renew_if_due(ca, self._now, self._settings.lifetime)
                )
        if self._settings.manager_secret_name:
            with self.recording_errors("the agents' requests were not signed"):
                async with self._open_store(await self._read(self._settings.manager_secret_name)) as store:
                    await self._sign_requests(store, ca)

    async def _sign_requests(self, store: Store, ca: CaSecret) -> None:
        """Serve only clusters that have a Cluster resource, because DNS nodes can write witness keys too."""
        prefix = keys.document(DocumentKey("Cluster", "", ""))
        for resource in (await store.list(prefix, keys_only=True)).entries:
            cluster = resource.key.removeprefix(prefix)
            key = agent_request.certificate_exchange_key(cluster)
            await self._respond(store, ca, cluster, key, partial(agent_request.sign_request, cluster))
        if host := self._settings.tie_breaker:
            for kind in IDENTITY_DIRS:
                key = tie_breaker_request.exchange_key(host.site, kind)
                sign = partial(tie_breaker_request.sign_request, host, kind)
                await self._respond(store, ca, host.site, key, sign)

    async def _respond(self, store: Store, ca: CaSecret, cluster: str, key: str, sign: _Signer) -> None:
        entry = await _read_certificate_exchange(store, key)
        if entry is None:
            return
        try:
            response = sign(entry.value, ca, self._now, self._settings.lifetime)
            if response is not None:
                await store.commit([Compare(key, entry.mod_revision)], [Put(key, response)])
                log.info("agent_certificate_signed", cluster=cluster)
        except WireError as error:
            log.warning("agent_request_rejected", cluster=cluster, reason=str(error))
        except StaleWrite:
            return  # Another site signed first, or the cluster replaced its request.

    async def renew_agent(self, control_plane_trust_bundle: CaSecret) -> None:
        name = self._settings.agent_secret_name
        stored = await self._read(name)
        cluster = agent_request.cluster_of_agent_identity(stored)
        if control_plane_trust_bundle.key:
            renewed = stored.renew_if_due(control_plane_trust_bundle, self._now, self._settings.lifetime)
            await self._save(name, stored, renewed)
            return
        identity = await self._save(name, stored, stored.with_bundle(control_plane_trust_bundle))
        requester = _Requester(
            site=cluster,
            key=agent_request.certificate_exchange_key(cluster),
            etcd_identity=identity,
            build_request=agent_request.request_renewal,
            requirement=f"Cluster {cluster} exists",
            reissue_advice="run `gtm fleet apply`",
        )
        await self._renew_through_etcd(name, identity, control_plane_trust_bundle, requester)

    async def renew_tie_breaker(self, name: str) -> None:
        identity = await self._read(name)
        role = identity.spiffe_id.role()
        if role is None or IDENTITY_DIRS.get(role[0]) != name:
            raise WireError(f"{identity.spiffe_id} is not the identity of a tie-breaker's {name}")
        kind, site = role
        requester = _Requester(
            site=site,
            key=tie_breaker_request.exchange_key(site, kind),
            etcd_identity=await self._read(IDENTITY_DIRS[DNS]),  # A member has no etcd user.
            build_request=tie_breaker_request.build_signing_request,
            requirement=f"{site} is the fleet file's tie_breaker",
            reissue_advice=tie_breaker_request.REISSUE_ADVICE,
        )
        await self._renew_through_etcd(name, identity, await self.read_ca(name), requester)

    async def _renew_through_etcd(
        self, name: str, identity: IdentitySecret, bundle: CaSecret, requester: _Requester
    ) -> None:
        if not identity.is_due(bundle, self._now):
            return
        if self._now >= identity.not_after:
            raise WireError(
                "the certificate has expired, so etcd rejects its renewal; "
                f"to issue it again, {requester.reissue_advice}"
            )
        if identity.starts_after(self._now):
            raise WireError(
                f"the certificate is not valid yet; if the clock is right, {requester.reissue_advice}"
            )
        async with self._open_store(requester.etcd_identity) as store:
            entry = await _read_certificate_exchange(store, requester.key)
            if entry is not None:
                renewed = agent_request.accept_response(identity, entry.value, bundle, self._now)
                identity = await self._save(name, identity, renewed)
            if not identity.is_due(bundle, self._now):
                return
            identity = await self._save(name, identity, agent_request.with_pending_key(identity))
            request = Put(requester.key, requester.build_request(identity))
            try:
                await store.commit([Compare(requester.key, entry.mod_revision if entry else 0)], [request])
            except StaleWrite:
                return  # A site has just responded. The next run collects the certificate.
        log.info("agent_certificate_requested", cluster=requester.site)
        if identity.lifetime_used(self._now) >= OVERDUE_AFTER:
            raise WireError(
                f"the certificate expires at {identity.not_after:%Y-%m-%d %H:%M} UTC, and no site has signed "
                f"its renewal yet; check the renewal jobs of gtm-manager, and that {requester.requirement}"
            )

    async def _read(self, secret_name: str) -> IdentitySecret:
        return IdentitySecret.from_data(await self._secrets.read(secret_name))

    async def _save(
        self, secret_name: str, previous: IdentitySecret, identity_secret: IdentitySecret
    ) -> IdentitySecret:
        if identity_secret.to_data() != previous.to_data():
            await self._secrets.write(secret_name, identity_secret.to_data())
            log.info(
                "identity_renewed" if identity_secret.chain != previous.chain else "identity_updated",
                name=secret_name,
                spiffe_id=str(identity_secret.spiffe_id),
                expires=identity_secret.not_after.isoformat(),
            )
        return identity_secret


async def _read_certificate_exchange(store: Store, key: str) -> Entry | None:
    entries = (await store.list(key, limit=1)).entries
    return entries[0] if entries and entries[0].key == key else None
