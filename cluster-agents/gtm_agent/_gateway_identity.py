# SPDX-License-Identifier: Apache-2.0
"""Loads the identities that Envoy must use or verify, and keeps the last one that it could."""

import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from gtm.federation._envoy_support import envoy_problem
from gtm.federation.ca.authority import identity_file_contents
from gtm.federation.identity.svid_files import Identity, IdentityFiles
from gtm.federation.key_files import replace_files_atomically
from gtm.federation.svid import load_pem_chain
from gtm.model.errors import ConfigError


class GatewayIdentityFiles(IdentityFiles):
    """Files that Envoy cannot use never replace a valid identity that it can use.

    That identity is copied to `kept_directory` until the files are repaired, so it survives a restart.
    Without one, the files are used anyway, because calls within the cluster may still work.
    """

    def __init__(self, directory: Path, kept_directory: Path, *, allow_expired: bool) -> None:
        super().__init__(directory, allow_expired=allow_expired)
        self._kept_directory = kept_directory

    def problem_of(self, identity: Identity) -> str:
        chain, bundle = load_pem_chain(identity.chain_pem), load_pem_chain(identity.bundle_pem)
        return envoy_problem(chain, bundle, str(self.svid_path), str(self.bundle_path))

    def _load(self, *, check_dates: bool) -> Identity:
        loaded = super()._load(check_dates=check_dates)
        problem = self.problem_of(loaded)
        if not self._allow_expired:  # This is a check of the files, which changes nothing.
            if problem:
                raise ConfigError([problem])
            return loaded
        kept = self._last_usable(loaded) if problem else None
        if kept is None:
            self.envoy_error = problem
            shutil.rmtree(self._kept_directory, ignore_errors=True)
            return loaded
        was_loaded, self._current = self.is_loaded, kept
        if was_loaded:
            raise ConfigError([problem])
        self.last_error = problem
        return kept

    def _last_usable(self, loaded: Identity) -> Identity | None:
        kept = self._current
        if kept is None or not (self.envoy_error or kept.key_path.is_relative_to(self._kept_directory)):
            with suppress(ConfigError, OSError):
                kept = self._keep_on_disk(kept)
        if kept is None or self.envoy_error or kept.spiffe_id != loaded.spiffe_id:
            return None
        return kept if kept.is_valid(datetime.now(UTC)) else None

    def _keep_on_disk(self, identity: Identity | None) -> Identity:
        """Save the identity, if any, and return the saved one. Its own files have been overwritten."""
        if identity is not None:
            self._kept_directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            contents = identity_file_contents(identity.chain_pem, identity.key_pem, identity.bundle_pem)
            replace_files_atomically(self._kept_directory, contents)
        return IdentityFiles(self._kept_directory).load()
