# SPDX-License-Identifier: Apache-2.0
"""Builds the Kubernetes Event for an object that cannot be exported as requested.

The name is a hash of the object and the message, so replicas and restarted agents create no duplicates.
"""

import hashlib
from dataclasses import dataclass

from gtm.model.ids import ServiceKey

_REASON = "NotExportedAsAsked"
_MAX_MESSAGE = 1024
_GROUPS = {"Service": "v1", "Ingress": "networking.k8s.io/v1"}


@dataclass(frozen=True, slots=True)
class KubeEventSubject:
    kind: str
    object_key: ServiceKey
    uid: str


def warning_event(
    subject: KubeEventSubject, errors: tuple[str, ...], now_timestamp: str, reason: str = _REASON
) -> dict[str, object]:
    """Return a Warning Event for the object. `now_timestamp` is an RFC 3339 timestamp."""
    message = "; ".join(errors)[:_MAX_MESSAGE]
    digest = hashlib.sha256(f"{subject.kind} {subject.uid} {message}".encode()).hexdigest()[:16]
    return {
        "metadata": {
            "namespace": subject.object_key.namespace,
            "name": f"{subject.object_key.name[:230]}.{digest}",
        },
        "involvedObject": {
            "apiVersion": _GROUPS.get(subject.kind, "gateway.networking.k8s.io/v1"),
            "kind": subject.kind,
            "namespace": subject.object_key.namespace,
            "name": subject.object_key.name,
            "uid": subject.uid,
        },
        "type": "Warning",
        "reason": reason,
        "message": message,
        "source": {"component": "gtm-agent"},
        "firstTimestamp": now_timestamp,
        "lastTimestamp": now_timestamp,
        "count": 1,
    }
