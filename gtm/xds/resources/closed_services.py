# SPDX-License-Identifier: Apache-2.0
"""Builds the IR of a service whose translation has raised an exception. Pure.

It has none of the service's settings, because any of them may be the cause. It keeps the hosts, so that no
wildcard gets their requests, and the ports and subsets, which other services' routes may name.
"""

from collections.abc import Collection
from dataclasses import replace

from gtm.model.document import GlobalService
from gtm.model.document.istio.destination_rule import MergedSubsetPolicy, MergedTrafficPolicy
from gtm.model.document.istio.traffic_policy import EndpointPolicyPart
from gtm.model.security import ServiceSecurity
from gtm.xds.ir.port import BackendSettings, Security, ServicePortConfig
from gtm.xds.ir.service import Service, ServiceHostNames

_DENY_ALL = ServiceSecurity(allow=())


def closed_service(
    document: GlobalService,
    hosts: ServiceHostNames,
    ports: Collection[ServicePortConfig],
    subset_names: Collection[str],
    failure: str,
) -> Service:
    """Return a service that denies all callers, including those that another service's route sends."""
    subsets = tuple(
        MergedSubsetPolicy(name=name, labels=(), policy=EndpointPolicyPart()) for name in sorted(subset_names)
    )
    backend = BackendSettings(traffic_policy=MergedTrafficPolicy(subsets=subsets))
    security = Security(requests=_DENY_ALL, connections=_DENY_ALL)
    return Service(
        key=document.service,
        hosts=hosts,
        ports=tuple(replace(port, backend=backend, security=security) for port in ports),
        single_active=document.spec.routing.single_active is not None,
        failure=failure,
    )
