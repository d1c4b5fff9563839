# SPDX-License-Identifier: Apache-2.0
"""Loads the identities that Envoy must use or verify, and falls back to the last one that it could."""

import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from gtm.identity.ca.authority import identity_file_contents
from gtm.identity.envoy_support import envoy_problem
from gtm.identity.key_files import replace_files_atomically
from gtm.identity.sources.svid_files import Identity, IdentityFiles
from gtm.identity.svid import BUNDLE_FILE, load_pem_chain
from gtm.identity.trust_bundle import bundle_from_pem
from gtm.model.errors import ConfigError, WireError
from gtm.model.problem import Problem


class GatewayIdentityFiles(IdentityFiles):
    """Files that Envoy cannot use do not replace an identity that it can use, even after a restart.

    `saved_directory` always has the last usable trust bundle, which completes a bundle that lacks its root.
    Otherwise the last usable identity stays until it expires. Only then is its private key saved too.
    Without either, the files are used anyway, because calls within the cluster may still work.
    """

    def __init__(self, directory: Path, saved_directory: Path, *, allow_expired: bool) -> None:
        super().__init__(directory, allow_expired=allow_expired)
        self._saved_bundle, self._saved_identity = saved_directory / "trust", saved_directory / "identity"

    def current(self) -> Identity:
        if self.uses_fallback and self._current and not self._current.is_valid(datetime.now(UTC)):
            self._last_stamp = None
        return super().current()

    def _load(self, *, check_dates: bool) -> Identity:
        loaded = super()._load(check_dates=check_dates)
        problem = self._problem_of(loaded)
        if not self._allow_expired:  # This is a check of the files, which changes nothing.
            if problem:
                raise ConfigError([str(problem)])
            return loaded
        fallback = (self._with_saved_bundle(loaded) or self._last_usable(loaded)) if problem else None
        self.envoy_error, self.uses_fallback = problem, fallback is not None
        if fallback is None or not self._is_saved(fallback):
            shutil.rmtree(self._saved_identity, ignore_errors=True)
        if not problem:
            with suppress(ConfigError, OSError):
                _save(self._saved_bundle, {BUNDLE_FILE: (loaded.bundle_pem, 0o644)})
        return fallback or loaded

    def _problem_of(self, identity: Identity) -> Problem | None:
        chain, bundle = load_pem_chain(identity.chain_pem), load_pem_chain(identity.bundle_pem)
        return envoy_problem(chain, bundle, str(self.svid_path), str(self.bundle_path))

    def _with_saved_bundle(self, loaded: Identity) -> Identity | None:
        try:
            pem = (self._saved_bundle / BUNDLE_FILE).read_bytes() + b"\n" + loaded.bundle_pem
            bundle = bundle_from_pem(pem, loaded.spiffe_id.trust_domain)
        except OSError, WireError:
            return None
        bundle = replace(bundle, x509_authorities=tuple(dict.fromkeys(bundle.x509_authorities)))
        completed = replace(loaded, bundle=bundle, bundle_pem=bundle.pem())
        return None if self._problem_of(completed) else completed

    def _last_usable(self, loaded: Identity) -> Identity | None:
        kept = self._current
        if kept is not None and self._problem_of(kept):
            return None
        with suppress(ConfigError, OSError):
            if kept is not None and not self._is_saved(kept):  # Its own files have been overwritten.
                _save(
                    self._saved_identity,
                    identity_file_contents(kept.chain_pem, kept.key_pem, kept.bundle_pem),
                )
            kept = IdentityFiles(self._saved_identity).load()
        is_usable = kept and kept.spiffe_id == loaded.spiffe_id and kept.is_valid(datetime.now(UTC))
        return kept if is_usable else None

    def _is_saved(self, identity: Identity) -> bool:
        return identity.key_path.resolve().is_relative_to(self._saved_identity.resolve())


def _save(directory: Path, files: dict[str, tuple[bytes, int]]) -> None:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    replace_files_atomically(directory, files)
