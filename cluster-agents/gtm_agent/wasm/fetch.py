# SPDX-License-Identifier: Apache-2.0
"""Fetches and verifies one module from a registry, an HTTP server or a file."""

import asyncio
import os
import stat
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from gtm.model.syntax.module_url import ImageReference, parse_module_url
from gtm_agent.wasm.http import Downloader, FetchError
from gtm_agent.wasm.oci import pull_module, verify_digest
from gtm_agent.wasm_settings import WasmSettings

_WASM_HEADER = b"\0asm\x01\0\0\0"
_PARALLEL_FETCHES = 8


class ModuleFetcher:
    """Fetches a few modules at a time, within the agent's limits."""

    def __init__(self, settings: WasmSettings, allowed_networks: Sequence[str]) -> None:
        self._settings = settings
        self._http = Downloader(allowed_networks, settings.ca_file)
        self._slots = asyncio.Semaphore(_PARALLEL_FETCHES)

    async def fetch(self, url: str, expected_sha256: str = "") -> bytes:
        """Return the module of a WasmPlugin with this `url` and `expected_sha256`. Raises FetchError."""
        try:
            source = parse_module_url(url)
        except ValueError as error:
            raise FetchError(f"url {error}") from None
        max_bytes = self._settings.max_module_bytes
        try:
            async with asyncio.timeout(self._settings.timeout), self._slots:
                if isinstance(source, ImageReference):
                    image = source._replace(sha256_hex=expected_sha256 or source.sha256_hex)
                    module = await pull_module(self._http, image, max_bytes)
                elif isinstance(source, str):
                    module = await self._http.get(source, max_bytes)
                else:
                    module = await asyncio.to_thread(self._read_file, source)
        except TimeoutError:
            raise FetchError(f"the download took more than {self._settings.timeout:g} s") from None
        if not module.startswith(_WASM_HEADER):
            raise FetchError("the file is not a WebAssembly module")
        if expected_sha256 and not isinstance(source, ImageReference):
            await asyncio.to_thread(verify_digest, module, expected_sha256, "module")
        return module

    def _read_file(self, requested_path: PurePosixPath) -> bytes:
        """Read a file in `modules_dir`. The error for any other path does not reveal whether it exists."""
        directory, max_bytes = self._settings.modules_dir, self._settings.max_module_bytes
        if directory is None:
            raise FetchError("file:// URLs are disabled; set wasm.modules_dir in the agent's settings")
        path = Path(os.path.realpath(requested_path))
        if not path.is_relative_to(os.path.realpath(directory)):
            raise FetchError("the file is outside wasm.modules_dir")
        try:
            if not stat.S_ISREG(path.stat().st_mode):
                raise FetchError("the path is not a regular file")
            with path.open("rb") as file:
                module = file.read(max_bytes + 1)
        except OSError as error:
            raise FetchError(f"the file cannot be read: {error.strerror}") from None
        if len(module) > max_bytes:
            raise FetchError(f"the file is larger than the limit of {max_bytes} bytes")
        return module
