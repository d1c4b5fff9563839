# SPDX-License-Identifier: Apache-2.0
"""Saves the Services that have policies, so that a restart during a gap in an export opens no port."""

import asyncio
from pathlib import Path

import msgspec

from gtm.model.interception import ExportedKubernetesService
from gtm.xds.resource import SIDECAR, Resource
from gtm.xds.sidecar.export_gaps import ServicesWithResources, has_policies
from gtm_agent.saved_file import msgpack_file

_FILE_NAME = "sidecar-policies.bin"


class _KeptService(msgspec.Struct, frozen=True):
    service: ExportedKubernetesService
    name: str
    version: str
    body: bytes


class KeptServices:
    """A failure to read or write the file is logged, and does not stop the sidecars' configuration."""

    def __init__(self, state_directory: Path) -> None:
        self._file = msgpack_file(state_directory / _FILE_NAME, list[_KeptService])
        self._saved: ServicesWithResources = ()

    def load(self) -> ServicesWithResources:
        kept = self._file.load() or ()
        self._saved = tuple(
            (item.service, Resource(SIDECAR, item.name, item.version, item.body)) for item in kept
        )
        return self._saved

    async def save(self, services: ServicesWithResources) -> None:
        """Write the services that have policies, if any service has changed."""
        if services == self._saved:
            return
        kept = [
            _KeptService(service, packed.name, packed.version, packed.body)
            for service, packed in services
            if has_policies(service, packed)
        ]
        if await asyncio.to_thread(self._file.try_write, kept):
            self._saved = services
