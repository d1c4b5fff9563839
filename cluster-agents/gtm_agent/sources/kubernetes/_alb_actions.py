# SPDX-License-Identifier: Apache-2.0
"""Reads the actions of the AWS Load Balancer Controller.

An Ingress backend with the port name `use-annotation` names no Service. It names an annotation that holds a
redirect, a fixed response, or a list of weighted target groups.
"""

import msgspec

from gtm_agent.kubernetes.ingress_types import BackendService, Ingress

_PORT_NAME = "use-annotation"
_ANNOTATION_PREFIX = "alb.ingress.kubernetes.io/actions."


class _TargetGroup(msgspec.Struct, frozen=True, rename="camel"):
    service_name: str = ""
    service_port: int | str = 0
    weight: int = 1


class _ForwardConfig(msgspec.Struct, frozen=True, rename="camel"):
    target_groups: tuple[_TargetGroup, ...] = ()


class _Action(msgspec.Struct, frozen=True, rename="camel"):
    forward_config: _ForwardConfig = _ForwardConfig()


def is_action(backend: BackendService) -> bool:
    return backend.port.name == _PORT_NAME


def services_behind(ingress: Ingress, backend: BackendService) -> list[tuple[str, int | str]]:
    """Return the name and port of the backend's Service, or of the Services that its action forwards to."""
    if not is_action(backend):
        return [(backend.name, backend.port.number or backend.port.name)]
    annotation = (ingress.metadata.annotations or {}).get(_ANNOTATION_PREFIX + backend.name, "")
    try:
        # The controller's JSON decoder ignores the case of keys, and older manifests capitalize them.
        action = msgspec.convert(_uncapitalize(msgspec.json.decode(annotation)), _Action)
    except msgspec.MsgspecError, RecursionError:
        return []
    return [
        (group.service_name, int(port) if (port := str(group.service_port)[:63]).isdecimal() else port)
        for group in action.forward_config.target_groups
        if group.service_name and group.weight
    ]


def _uncapitalize(value: object) -> object:
    if isinstance(value, dict):
        return {key[:1].lower() + key[1:]: _uncapitalize(item) for key, item in value.items()}
    return [_uncapitalize(item) for item in value] if isinstance(value, list) else value
