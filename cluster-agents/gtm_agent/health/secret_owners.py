# SPDX-License-Identifier: Apache-2.0
"""Keeps a health check from sending another namespace's secret, or a secret in plaintext by default.

For each rule, the cluster's profile lists the secrets that checks may keep sending. A stored profile without
a list comes from an agent that did not have the rule, so the list then starts with the secrets in use.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import UNSET, UnsetType

from gtm.model.check_secrets import PLAINTEXT_FIX, foreign_secrets
from gtm.model.document.health_check import HealthCheck
from gtm.model.errors import StoreUnavailable
from gtm.model.ids import ServiceKey
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.model.report import ClusterProfile
from gtm.monitor.checks.settings import CheckSettings
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import wait_for_event
from gtm.store import keys
from gtm.store.codec import decode_or_none
from gtm.store.protocol import Store
from gtm.store.ranges import read_entry
from gtm_agent.health._saved_addresses import SavedAddresses
from gtm_agent.health.observer import ServiceDiscoverySource
from gtm_agent.services import DiscoveredServices

_PROFILE_WAIT_S = 3.0

_SecretUses = tuple[tuple[str, str], ...]
"""Pairs of a sender, which is a namespace or a service, and a file name."""


class _KeptSecrets(SavedAddresses):
    """The file names that each sender may keep sending although a rule forbids it."""

    keeps_current_uses = False

    @property
    def uses(self) -> _SecretUses:
        return tuple((sender, name) for sender, names in sorted(self.by_name.items()) for name in names)

    def restore(self, stored: _SecretUses | UnsetType) -> None:
        self.keeps_current_uses = stored is UNSET
        for sender, file_name in stored or ():
            self._keep(sender, file_name)

    def admit(self, sender: str, file_name: str) -> bool:
        """Return whether the use may go on. The uses that predate the rule are added to the list."""
        if self.keeps_current_uses:
            self._keep(sender, file_name)
        return file_name in self.get(sender)

    def retain(self, sender: str, file_names: Iterable[str]) -> None:
        """Forget the sender's other files."""
        self.set(sender, tuple(sorted(set(self.get(sender)).intersection(file_names))))

    def _keep(self, sender: str, file_name: str) -> None:
        self.set(sender, tuple(sorted({*self.get(sender), file_name})))


class SecretOwners:
    """Passes on the services of `source`, and marks the probes that must not run.

    With `has_one_owner`, a check may name the secret of any namespace.
    """

    def __init__(
        self,
        source: ServiceDiscoverySource,
        settings: CheckSettings,
        state_dir: Path | None,
        *,
        has_one_owner: bool,
    ) -> None:
        self.want_labels = source.want_labels
        self._source = source
        self._has_one_owner = has_one_owner
        self._foreign = _KeptSecrets(state_dir and state_dir / "kept-secrets.json")
        self._plaintext = _KeptSecrets(state_dir and state_dir / "plaintext-secrets.json")
        self._leaking_services: list[str] = []
        self._services: DiscoveredServices | None = None
        self._on_services: Callable[[DiscoveredServices], None] = lambda _: None
        self._has_waited = self._is_holding_services = False
        self._has_profile = asyncio.Event()
        if settings.secrets_dir is None:
            self._has_profile.set()

    @property
    def kept(self) -> _SecretUses | UnsetType:
        """Each namespace and foreign file that it may send."""
        return UNSET if self._has_one_owner else self._foreign.uses

    @property
    def kept_plaintext(self) -> _SecretUses:
        """Each service and file that its check may send without a `protocol`."""
        return self._plaintext.uses

    def alerts(self) -> list[Problem]:
        """Return an alert for each running check that sends a secret in plaintext by default."""
        return [
            Problem(
                f"the health check of {name} has no protocol and sends a secret in plaintext",
                PLAINTEXT_FIX,
                AlertKind.PLAINTEXT_CHECK,
            )
            for name in self._leaking_services
        ]

    async def run(self, on_services: Callable[[DiscoveredServices], None]) -> None:
        """Report the services until cancelled. Without etcd, only the saved lists apply."""
        self._on_services = on_services
        async with asyncio.TaskGroup() as group:
            group.create_task(self._foreign.run())
            group.create_task(self._plaintext.run())
            waiting = group.create_task(self._wait_for_profile())
            if not (self._has_one_owner or self._foreign.by_name):
                await waiting
            await self._source.run(self._update)

    async def read_profile(self, store: Store, cluster: str) -> None:
        """Read the stored profile once."""
        if not self._has_profile.is_set():
            read = partial(read_entry, store, keys.profile(cluster))
            entry = await Backoff(0.2, 2.0).call(read, retry_on=StoreUnavailable)
            self.restore(entry.value if entry else None)

    def restore(self, stored_profile: bytes | None) -> None:
        """Take the lists from the stored profile. Call this before that profile is replaced."""
        if self._has_profile.is_set():
            return
        self._has_profile.set()
        if (profile := decode_or_none(stored_profile, ClusterProfile)) is None:
            return
        self._foreign.restore(profile.kept_secrets)
        self._plaintext.restore(profile.plaintext_secrets)
        if self._services is not None:
            self._update(self._services)

    async def _wait_for_profile(self) -> None:
        await wait_for_event(self._has_profile, _PROFILE_WAIT_S)
        self._has_waited = True
        if self._is_holding_services and self._services is not None:
            self._update(self._services)

    def _update(self, services: DiscoveredServices) -> None:
        self._services = services
        rejected, leaking = {}, []
        has_plaintext_rejection = False
        for key, service in services.items():
            if not (service.probe and (check := service.probe.full_health_check)):
                continue
            foreign, plaintext = self._foreign_rejection(key, check), self._plaintext_rejection(key, check)
            has_plaintext_rejection |= bool(plaintext)
            if rejection := foreign or plaintext:
                rejected[key] = replace(service, probe=replace(service.probe, rejection=rejection))
            elif check.leaks_by_default:
                leaking.append(str(key))
        self._leaking_services = sorted(leaking)
        self._foreign.keeps_current_uses = self._plaintext.keeps_current_uses = False
        # The profile may still show that such a check ran before this start.
        is_profile_due = not (self._has_profile.is_set() or self._has_waited)
        self._is_holding_services = has_plaintext_rejection and is_profile_due
        if not self._is_holding_services:
            self._on_services({**services, **rejected} if rejected else services)

    def _foreign_rejection(self, key: ServiceKey, check: HealthCheck) -> str:
        secrets = [] if self._has_one_owner else foreign_secrets(key.namespace, check)
        new = [secret for secret in secrets if not self._foreign.admit(*secret)]
        return f"{new[-1].problem}; {new[-1].fix}" if new else ""

    def _plaintext_rejection(self, key: ServiceKey, check: HealthCheck) -> str:
        self._plaintext.retain(str(key), check.plaintext_secret_files)
        file_names = check.plaintext_secret_files if check.leaks_by_default else []
        new = [name for name in file_names if not self._plaintext.admit(str(key), name)]
        return f"the check would send the secret in {new[0]} in plaintext; {PLAINTEXT_FIX}" if new else ""
