# SPDX-License-Identifier: Apache-2.0
"""The incident of an etcd without users, which `gtm status`, `gtm doctor` and `gtm restore` all report."""

from gtm.incidents.wording import as_sentence
from gtm.model.incident import Incident, IncidentSeverity

AUTH_DISABLED_FIX = (
    "create etcd's users, which a backup does not contain: repeat the installation's 'gtm bootstrap etcd' "
    "with every cluster and DNS node, or 'gtm fleet apply' on Kubernetes (docs/operations/backup.md)"
)
AUTH_DISABLED = Incident(
    id="etcd-auth-disabled",
    kind="etcd-auth-disabled",
    severity=IncidentSeverity.WARNING,
    summary="etcd's authentication is off, so any client that can connect can change every key",
    effect="Traffic is not affected.",
    next_step=as_sentence(AUTH_DISABLED_FIX),
)
