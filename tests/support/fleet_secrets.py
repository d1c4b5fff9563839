# SPDX-License-Identifier: Apache-2.0
"""A fleet's Kubernetes Secrets in memory, for the installer and the renewal jobs."""

from gtm.installer.certificates.inventory import ClusterSecretRef
from gtm.model.errors import GtmError


class MemorySecrets:
    """Implements `gtm.installer.certificates.rotation.Secrets`."""

    CONFLICT = "the Secret has been modified"

    def __init__(self, data):
        self.data = dict(data)

    async def read(self):
        return dict(self.data)

    async def update(self, compute):
        self.data.update(compute(self.data))

    def view(self, cluster):
        """Return one cluster's Secrets for one run of a renewal job."""
        return _ClusterSecrets(self.data, cluster)


class _ClusterSecrets:
    def __init__(self, data, cluster):
        self._data = data
        self._cluster = cluster
        self._last_seen = {}

    async def read(self, name):
        self._last_seen[name] = self._data[ClusterSecretRef(self._cluster, name)]
        return self._last_seen[name]

    async def write(self, name, data):
        secret = ClusterSecretRef(self._cluster, name)
        if self._data[secret] != self._last_seen[name]:
            raise GtmError(MemorySecrets.CONFLICT)
        self._data[secret] = self._last_seen[name] = data
