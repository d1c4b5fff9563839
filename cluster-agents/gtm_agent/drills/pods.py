# SPDX-License-Identifier: Apache-2.0
"""Deletes pods through the Kubernetes API for a drill. Kubernetes replaces them as usual."""

from collections.abc import Iterable
from http import HTTPStatus

import msgspec

from gtm.kubernetes.client import UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.model.ids import ServiceKey
from gtm_agent.drills.verify import OrderRejected

_GRACE_S = 1
"""The grace period. With zero, a StatefulSet could start a second pod while the first still runs."""


class _EndpointTargetRef(msgspec.Struct):
    kind: str = ""
    name: str = ""


class _Endpoint(msgspec.Struct, rename="camel"):
    target_ref: _EndpointTargetRef | None = None


class _EndpointSlice(msgspec.Struct):
    endpoints: list[_Endpoint] | None = None


class _EndpointSliceList(msgspec.Struct):
    items: list[_EndpointSlice] = []


async def kill_pods(api: KubernetesApi, services: Iterable[ServiceKey], *, only_one: bool) -> list[str]:
    """Delete the pods behind these Services, or only the first, and return each `namespace/name`.

    Raises OrderRejected if there are no pods or a request fails. The error lists the pods already deleted.
    """
    killed: list[str] = []
    try:
        pods = sorted({pod for service in services for pod in await _pods(api, service)})
        targets = pods[:1] if only_one else pods
        for namespace, name in targets:
            await api.delete(f"/api/v1/namespaces/{namespace}/pods/{name}?gracePeriodSeconds={_GRACE_S}")
            killed.append(f"{namespace}/{name}")
    except KubernetesApiError as error:
        advice = "; give the agent the role gtm-agent-drills" if error.code == HTTPStatus.FORBIDDEN else ""
        raise OrderRejected(f"{error}{advice}{_describe_deleted(killed)}") from error
    except UNREACHABLE as error:
        raise OrderRejected(f"the API server does not respond: {error}{_describe_deleted(killed)}") from error
    if not pods:
        raise OrderRejected("these Services have no pods")
    return killed


def _describe_deleted(deleted_pods: list[str]) -> str:
    return f"; already deleted: {', '.join(deleted_pods)}" if deleted_pods else ""


async def _pods(api: KubernetesApi, service: ServiceKey) -> list[tuple[str, str]]:
    path = f"/apis/discovery.k8s.io/v1/namespaces/{service.namespace}/endpointslices"
    slices = await api.get(
        f"{path}?labelSelector=kubernetes.io/service-name%3D{service.name}", _EndpointSliceList
    )
    targets = [
        endpoint.target_ref for endpoint_slice in slices.items for endpoint in endpoint_slice.endpoints or ()
    ]
    return [(service.namespace, target.name) for target in targets if target and target.kind == "Pod"]
