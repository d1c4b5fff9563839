# SPDX-License-Identifier: Apache-2.0
"""Saves the Services that have policies, so that a restart during a gap in an export opens no port."""

import asyncio
from pathlib import Path

import msgspec
import structlog

from gtm.model.interception import ExportedKubernetesService
from gtm.runtime.files.atomic import replace_file
from gtm.xds.resource import SIDECAR, Resource
from gtm.xds.sidecar.export_gaps import ServicesWithResources, has_policies

_log = structlog.get_logger()

_FILE_NAME = "sidecar-policies.bin"


class _KeptService(msgspec.Struct, frozen=True):
    service: ExportedKubernetesService
    name: str
    version: str
    body: bytes


class KeptServices:
    """A failure to read or write the file is logged, and does not stop the sidecars' configuration."""

    def __init__(self, state_directory: Path) -> None:
        self._path = state_directory / _FILE_NAME
        self._saved: ServicesWithResources = ()
        self._is_failing = False

    def load(self) -> ServicesWithResources:
        try:
            kept = msgspec.msgpack.decode(self._path.read_bytes(), type=list[_KeptService])
        except FileNotFoundError:
            return ()
        except (OSError, msgspec.DecodeError) as error:
            _log.error("sidecar_policies_unreadable", path=str(self._path), reason=str(error))
            return ()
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
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            await asyncio.to_thread(replace_file, self._path, msgspec.msgpack.encode(kept), 0o600)
        except OSError as error:
            if not self._is_failing:
                _log.error("sidecar_policies_not_saved", path=str(self._path), reason=str(error))
            self._is_failing = True
        else:
            self._saved, self._is_failing = services, False
