# SPDX-License-Identifier: Apache-2.0
"""Scales Deployments up, and waits until their pods are available: scale_up.py NAME=REPLICAS..."""

import re
import sys
from functools import partial

import hook
from kubernetes_api import request


def _parse(argument: str) -> tuple[str, int]:
    match = re.fullmatch(r"([a-z0-9][a-z0-9.-]*)=([1-9][0-9]*)", argument)
    if not match:
        raise hook.HookError(f"expected NAME=REPLICAS, such as api=2, but got {argument!r}")
    return match[1], int(match[2])


def _scale_to_at_least(name: str, replicas: int) -> bool:
    path = f"deployments/{name}/scale"
    if request("apps/v1", path)["spec"].get("replicas", 0) < replicas:
        request("apps/v1", path, patch={"spec": {"replicas": replicas}})
    return True


def _is_available(name: str, replicas: int) -> bool:
    deployment = request("apps/v1", f"deployments/{name}")
    if deployment["spec"]["replicas"] < replicas:
        raise hook.HookError(f"{name} was scaled down again. Check its autoscaler and your GitOps tool")
    status = deployment["status"]
    is_current = status.get("observedGeneration") == deployment["metadata"]["generation"]
    return is_current and status.get("availableReplicas", 0) >= replicas


def scale_up() -> None:
    targets = [_parse(argument) for argument in sys.argv[1:] or [""]]
    for name, replicas in targets:
        hook.wait_for(f"the API server to scale {name}", partial(_scale_to_at_least, name, replicas))
    for name, replicas in targets:
        hook.wait_for(f"{replicas} available pods of {name}", partial(_is_available, name, replicas))


if __name__ == "__main__":
    hook.run(scale_up)
