# SPDX-License-Identifier: Apache-2.0
"""The `GlobalService` resource, and the rules that relate its fields to each other."""

from typing import Literal, Self

from pydantic import ValidationInfo, model_validator

from gtm.model.document.binding_rules import binding_errors
from gtm.model.document.check_rules import check_errors
from gtm.model.document.multivalue_rules import multivalue_errors
from gtm.model.document.service_fields import ServiceFields
from gtm.model.document.service_routing import (
    AllDownFallback,
    ChangeBudgetPart,
    DelayedFailback,
    DistributePart,
    LabelKeyOrPair,
    LocalityPattern,
    PolicyPart,
    RampPart,
    RegionName,
    Routing,
    Strategy,
    ValidRegionName,
)
from gtm.model.document.single_active_rules import single_active_errors
from gtm.model.document.target import target_errors
from gtm.model.document_base import (
    APPLY_CONTEXT,
    NamespacedBase,
    OwnDocumentBase,
    raise_validation_errors,
)
from gtm.model.ids import ServiceKey

__all__ = [
    "PUBLIC_PORTS",
    "AllDownFallback",
    "ChangeBudgetPart",
    "DelayedFailback",
    "DistributePart",
    "GlobalService",
    "GlobalServiceSpec",
    "LabelKeyOrPair",
    "LocalityPattern",
    "PolicyPart",
    "RampPart",
    "RegionName",
    "Routing",
    "Strategy",
    "ValidRegionName",
]

PUBLIC_PORTS = "gtm.internal/public-ports"
"""The annotation that lists a service's further public ports, separated by commas."""


class GlobalServiceSpec(ServiceFields):
    """One service, exported by several clusters under the same namespace and name."""

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        errors = [*target_errors(self.targets or (), self.hosts), *single_active_errors(self)]
        errors += [*multivalue_errors(self), *binding_errors(self)]
        if not self.ports and not self.targets:
            raise ValueError("ports: is missing; a service needs at least one port, or targets")
        errors += check_errors(self)
        if len(set(self.hosts)) != len(self.hosts):
            errors.append("hosts: a host is listed twice")
        if len({port.name for port in self.ports}) != len(self.ports):
            errors.append("ports: two ports have the same name")
        if len({port.port for port in self.ports}) != len(self.ports):
            errors.append("ports: two ports have the same number")
        gateway_ports = [port.dedicated_gateway_port for port in self.ports if port.dedicated_gateway_port]
        if len(set(gateway_ports)) != len(gateway_ports):
            errors.append("ports: two ports have the same gatewayPort")
        protocols = {port.protocol for port in self.ports}
        if self.rate_limits is not None and not self.ports:
            errors.append("rateLimits: gateways enforce them, so the service needs ports")
        elif self.rate_limits is not None and protocols <= {"TCP", "TLS"}:
            errors.append(
                f"rateLimits: {self.ports[0].protocol} has no requests; write connectionPool in a "
                "DestinationRule"
            )
        if protocols <= {"TCP", "TLS"}:
            settings = {
                "adaptiveConcurrency": self.adaptive_concurrency,
                "streamWindowMib": self.stream_window_mib,
            }
            names = (name for name, value in settings.items() if value is not None)
            errors += [f"{name}: needs an HTTP, HTTP2 or GRPC port" for name in names]
        raise_validation_errors(errors)
        return self

    @property
    def without_quorum(self) -> Literal["localChecks", "hold"]:
        """The value of `routing.withoutQuorum`, or its default for this service."""
        may_have_one_writer = self.routing.strategy is Strategy.FAILOVER and not self.targets
        return self.routing.without_quorum or ("hold" if may_have_one_writer else "localChecks")


class GlobalService(OwnDocumentBase, NamespacedBase):
    """A service that is load-balanced across clusters."""

    kind: Literal["GlobalService"] = "GlobalService"
    spec: GlobalServiceSpec

    @model_validator(mode="after")
    def _check_public_ports(self, info: ValidationInfo) -> Self:
        text = self.metadata.annotations.get(PUBLIC_PORTS)
        if info.context == APPLY_CONTEXT and text is not None and self.marked_public_ports is None:
            numbers = ",".join(str(port.port) for port in self.spec.ports)
            raise ValueError(
                f"metadata.annotations: {PUBLIC_PORTS} must list numbers from spec.ports, separated by "
                f'commas, as in "{numbers}"'
            )
        return self

    @property
    def marked_public_ports(self) -> frozenset[int] | None:
        """The ports that the annotation lists, or None if it is missing or invalid."""
        text = self.metadata.annotations.get(PUBLIC_PORTS)
        if text is None:
            return None
        items = {item.strip() for item in text.split(",")} if text.strip() else set()
        is_valid = items <= {str(port.port) for port in self.spec.ports}
        return frozenset(map(int, items)) if is_valid else None

    def by_port(self) -> tuple[Self, ...]:
        """Return one copy of the resource per port, each with only that port."""
        if len(self.spec.ports) == 1:
            return (self,)
        specs = [self.spec.model_copy(update={"ports": (port,)}) for port in self.spec.ports]
        return tuple(self.model_copy(update={"spec": spec}) for spec in specs)

    @property
    def has_requests(self) -> bool:
        """Whether gateways proxy any of its ports as HTTP."""
        return any(port.is_http for port in self.spec.ports)

    @property
    def service(self) -> ServiceKey:
        """The service's key."""
        return ServiceKey(self.metadata.namespace or "", self.metadata.name)

    @property
    def labels(self) -> dict[str, str]:
        """The labels that selectors match. `app` defaults to the service name, as is customary for pods."""
        return {"app": self.metadata.name, **self.metadata.labels}

    @property
    def internal_host(self) -> str:
        """The name callers inside clusters use: `<name>.<namespace>.global`."""
        return f"{self.metadata.name}.{self.metadata.namespace}.global"

    @property
    def inner_hosts(self) -> tuple[str, ...]:
        """The internal host and the Multicluster Services host."""
        clusterset_host = f"{self.metadata.name}.{self.metadata.namespace}.svc.clusterset.local"
        return self.internal_host, clusterset_host
