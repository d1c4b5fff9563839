# SPDX-License-Identifier: Apache-2.0
"""The entries of a GlobalService's `targets`: addresses and names that DNS returns without an agent."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Self

from pydantic import AfterValidator, Field, model_validator

from gtm.model.document.health_check import Authority
from gtm.model.document_base import NOT_BOOLEAN, Label, Part, ValidPortNumber
from gtm.model.syntax.ip_prefix import is_address
from gtm.model.syntax.target_address import canonical_host_name, canonical_ip_or_host_name

MAX_TARGETS = 1000
"""The most targets of one service. It keeps a witness's vote well below the store's request size limit."""


def _canonical_name(text: str) -> str:
    if is_address(text):
        raise ValueError(f"{text} is an IP address, but a CNAME must point to a host name")
    return canonical_host_name(text, "a host name")


CnameHostName = Annotated[str, AfterValidator(_canonical_name)]
"""The target of a CNAME record, in lower case and without a final dot."""


class TargetCheckPart(Part):
    """Where a target sends one of the service's `healthChecks`."""

    address: Annotated[str, AfterValidator(canonical_ip_or_host_name)] | None = None
    """An IP address or host name to check instead of the target, such as its site's database. DNS never
    returns it. A host name passes while any of its addresses does."""
    port: ValidPortNumber | None = None
    """The port to check. The default is the check's `port`."""
    host: Authority | None = None
    """The Host header, gRPC authority and SNI. The default is the check's `host`."""

    def __str__(self) -> str:
        parts = {"at": self.address, "port": self.port, "host": self.host}
        return " ".join(f"{word} {value}" for word, value in parts.items() if value)


_NO_SETTINGS = TargetCheckPart.model_construct()


class ServiceTargetPart(Part):
    """A load balancer, VM or CDN that serves the service without an agent."""

    cluster: Label
    """The site that the target belongs to. It needs no Cluster resource."""
    address: Annotated[str, AfterValidator(canonical_ip_or_host_name)] | None = None
    """An IP address, or a host name that witnesses resolve. DNS returns the healthy addresses."""
    cname: CnameHostName | None = None
    """A host name that DNS returns as a CNAME record. It is healthy while any of its addresses is."""
    check: bool = True
    """Whether health checks apply. An unchecked target always counts as healthy."""
    check_address: Annotated[str, AfterValidator(canonical_ip_or_host_name)] | None = None
    """An IP address or host name to check instead of the target. DNS never returns it. A host name is healthy
    while any of its addresses is."""
    port: ValidPortNumber | None = None
    """The port to check. The default is the port of `healthCheck`."""
    host: Authority | None = None
    """The Host header, gRPC authority and SNI of its check. The default is `healthCheck.host`."""
    checks: dict[Label, TargetCheckPart] | None = None
    """Another address, port or host for some of the service's `healthChecks`, by name. With `healthChecks`,
    this field replaces `checkAddress`, `port` and `host`."""
    weight: Annotated[int | None, NOT_BOOLEAN] = Field(default=None, ge=0, le=255)
    """Its share among the healthy targets of its cluster. The default is 1, and 0 makes it a standby. If any
    target of a cluster has a weight, each DNS answer has one of the cluster's addresses."""

    @model_validator(mode="after")
    def _one_destination(self) -> Self:
        if (self.address is None) == (self.cname is None):
            raise ValueError("address: set either address or cname")
        if self.check_address and not self.check:
            raise ValueError("checkAddress: has no effect with check: false; remove one of them")
        if self.checks and not self.check:
            raise ValueError("checks: has no effect with check: false; remove one of them")
        if self.check_address and self.address and not self.is_ip:
            raise ValueError(
                "checkAddress: requires an IP address or a cname, because each address of a host name has "
                "its own check"
            )
        return self

    @property
    def name(self) -> str:
        """The address or CNAME."""
        return self.address or self.cname or ""

    @property
    def key(self) -> str:
        """Identifies the target in votes: its name, followed by its own port, check address and host."""
        key = self.name
        if self.port is not None:
            key = f"[{key}]:{self.port}" if ":" in key else f"{key}:{self.port}"
        if self.check_address is not None:
            key = f"{key} (checked at {self.check_address})"
        if self.checks:
            key = f"{key} ({', '.join(f'{name} {self.checks[name]}' for name in sorted(self.checks))})"
        return key if self.host is None else f"{key} (host {self.host})"

    def settings_of(self, check_name: str) -> TargetCheckPart:
        """Return what the target changes about one of its service's `checks`."""
        if check_name:
            return (self.checks or {}).get(check_name, _NO_SETTINGS)
        return TargetCheckPart.model_construct(address=self.check_address, port=self.port, host=self.host)

    @property
    def is_ip(self) -> bool:
        """Whether it is an IP address. A valid host name has no colon and no numeric last label."""
        return ":" in self.name or self.name.rpartition(".")[2].isdecimal()


def target_errors(targets: Sequence[ServiceTargetPart], service_hosts: Sequence[str]) -> Iterator[str]:
    """Yield the validation errors of a service's targets as a whole."""
    seen: set[tuple[str, str]] = set()
    uses_cnames: dict[str, bool] = {}
    for index, target in enumerate(targets):
        if (target.cluster, target.key) in seen:
            yield f"targets[{index}]: {target.key} is listed twice in cluster {target.cluster}"
        seen.add((target.cluster, target.key))
        if uses_cnames.setdefault(target.cluster, bool(target.cname)) != bool(target.cname):
            yield (
                f"targets[{index}]: cluster {target.cluster} has both a cname and an address, which cannot "
                "share a DNS answer; move one of them to another cluster"
            )
        if target.name in service_hosts:
            yield f"targets[{index}]: {target.name} is one of the service's own hosts, which would be a loop"
