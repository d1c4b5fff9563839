# SPDX-License-Identifier: Apache-2.0
"""Chooses the CPU and memory of one pod's injected containers."""

import re
from decimal import Decimal

from gtm.model.errors import ConfigError
from gtm.xds.injection.config import Manifest
from gtm.xds.injection.selection import all_containers

_ANNOTATIONS = {
    "gtm.internal/sidecar-cpu": ("requests", "cpu"),
    "gtm.internal/sidecar-cpu-limit": ("limits", "cpu"),
    "gtm.internal/sidecar-memory": ("requests", "memory"),
    "gtm.internal/sidecar-memory-limit": ("limits", "memory"),
}
_UNITS = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30}
_QUANTITY = re.compile(r"(\d{0,18}\.?\d{1,9})(m|k|M|G|Ki|Mi|Gi|)", re.ASCII)
_MIN_CPU_LIMIT = "500m"
_MAX_CPU_LIMIT = "2"
"""The sidecar has two worker threads."""


def sidecar_resources(pod: Manifest, defaults: Manifest, *, may_limit_cpu: bool) -> Manifest:
    """Return the cluster's defaults with the pod's overrides. Raises ConfigError."""
    annotations = pod["metadata"].get("annotations") or {}
    resources = {section: dict(defaults.get(section) or {}) for section in ("requests", "limits")}
    for key, (section, resource) in _ANNOTATIONS.items():
        if key in annotations:
            text = str(annotations[key]).strip()
            if not _amount(text):
                raise ConfigError([f"annotation {key}: {text[:80]!r} is not a quantity like 500m or 256Mi"])
            resources[section][resource] = text
    requests, limits = resources["requests"], resources["limits"]
    for resource, limit in limits.items():
        if 0 < _amount(limit) < _amount(requests.get(resource)):
            problem = f"the sidecar's {resource} request {requests[resource]} exceeds its limit {limit}"
            key = f"gtm.internal/sidecar-{resource}"
            raise ConfigError([f"{problem}; set the annotations {key} and {key}-limit"])
    if "cpu" not in limits and may_limit_cpu and (limit := cpu_limit_for_quota(pod)):
        limits["cpu"] = max(limit, requests.get("cpu", limit), key=_amount)
    return defaults | {section: amounts for section, amounts in resources.items() if amounts}


def cpu_limit_for_quota(pod: Manifest) -> str | None:
    """A `limits.cpu` quota needs a limit on every container, so injection must not add one without."""
    limits = [
        ((container.get("resources") or {}).get("limits") or {}).get("cpu")
        for container in all_containers(pod)
    ]
    if not all(limits):
        return None
    return min(max([_MIN_CPU_LIMIT, *map(str, limits)], key=_amount), _MAX_CPU_LIMIT, key=_amount)


def _amount(quantity: object) -> Decimal:
    """Return 0 for anything but a quantity in a common unit."""
    match = _QUANTITY.fullmatch(str(quantity))
    if not match:
        return Decimal(0)
    return Decimal(match[1]) / 1000 if match[2] == "m" else Decimal(match[1]) * _UNITS[match[2]]
