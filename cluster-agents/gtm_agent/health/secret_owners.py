# SPDX-License-Identifier: Apache-2.0
"""Keeps a Kubernetes annotation's health check from sending a secret of another namespace.

The cluster's profile lists the foreign secrets that checks may keep sending. A stored profile without that
list comes from an agent that ran every check, so the list then starts with the secrets that are in use.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import UNSET

from gtm.model.check_secrets import ForeignSecret, foreign_secrets
from gtm.model.errors import StoreUnavailable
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
from gtm_agent.services import DiscoveredService, DiscoveredServices

_PROFILE_WAIT_S = 3.0


class SecretOwners:
    """Passes on the services of `source`, and marks the probes that must not run."""

    def __init__(
        self, source: ServiceDiscoverySource, settings: CheckSettings, state_dir: Path | None
    ) -> None:
        self.want_labels = source.want_labels
        self._source = source
        self._kept = SavedAddresses(state_dir and state_dir / "kept-secrets.json")
        """File names by namespace."""
        self._keeps_current_uses = False
        self._services: DiscoveredServices | None = None
        self._on_services: Callable[[DiscoveredServices], None] = lambda _: None
        self._has_profile = asyncio.Event()
        if settings.secrets_dir is None:
            self._has_profile.set()

    @property
    def kept(self) -> tuple[tuple[str, str], ...]:
        """Each namespace and foreign file that it may send."""
        by_namespace = sorted(self._kept.by_name.items())
        return tuple((namespace, name) for namespace, names in by_namespace for name in names)

    async def run(self, on_services: Callable[[DiscoveredServices], None]) -> None:
        """Report the services until cancelled. Without etcd, only the saved list applies."""
        self._on_services = on_services
        if not self._kept.by_name:
            await wait_for_event(self._has_profile, _PROFILE_WAIT_S)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._kept.run())
            await self._source.run(self._update)

    async def read_profile(self, store: Store, cluster: str) -> None:
        """Read the stored profile once."""
        if not self._has_profile.is_set():
            read = partial(read_entry, store, keys.profile(cluster))
            entry = await Backoff(0.2, 2.0).call(read, retry_on=StoreUnavailable)
            self.restore(entry.value if entry else None)

    def restore(self, stored_profile: bytes | None) -> None:
        """Take the list from the stored profile. Call this before that profile is replaced."""
        if self._has_profile.is_set():
            return
        self._has_profile.set()
        if (profile := decode_or_none(stored_profile, ClusterProfile)) is None:
            return
        if profile.kept_secrets is UNSET:
            self._keeps_current_uses = True
        else:
            for secret in profile.kept_secrets:
                self._keep(*secret)
        if self._services is not None:
            self._update(self._services)

    def _keep(self, namespace: str, file_name: str) -> None:
        self._kept.set(namespace, tuple(sorted({*self._kept.get(namespace), file_name})))

    def _update(self, services: DiscoveredServices) -> None:
        self._services = services
        rejected = {}
        for key, service in services.items():
            for secret in _foreign_secrets_of(service):
                if self._keeps_current_uses:
                    self._keep(*secret)
                elif service.probe and secret.file_name not in self._kept.get(secret.namespace):
                    probe = replace(service.probe, rejection=f"{secret.problem}; {secret.fix}")
                    rejected[key] = replace(service, probe=probe)
        self._keeps_current_uses = False
        self._on_services({**services, **rejected} if rejected else services)


def _foreign_secrets_of(service: DiscoveredService) -> list[ForeignSecret]:
    return foreign_secrets(service.key.namespace, service.probe.full_health_check) if service.probe else []
