# SPDX-License-Identifier: Apache-2.0
"""The `Federation` resource: a partner's SPIFFE trust domain and the calls allowed in each direction."""

import json
import re
from typing import Annotated, Literal, Self

from pydantic import Field, StringConstraints, model_validator

from gtm.model.document_base import (
    LABEL,
    ClusterWideBase,
    Host,
    Label,
    Part,
    ValidPortNumber,
    ValidTrustDomainName,
    raise_validation_errors,
)
from gtm.model.ids import ServiceKey, SpiffeBundleJson
from gtm.model.syntax.quantity import Duration

CALLER_SUFFIX = "federated.gtm.internal"
SHARED_PORTS = "gtm.internal/shared-ports"
"""The annotation that lists the further ports that the partner may call, as `namespace/name:port`."""
_MAX_HOST_LENGTH = 253
_URL = re.compile(r"https://(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+)(:[1-9][0-9]{0,4})?(/[^\s#]*)?", re.ASCII)
SERVICE = rf"{LABEL[:-1]}/{LABEL[1:]}"

WORKLOAD_ID = r"^spiffe://[a-z0-9._-]{1,255}(/[A-Za-z0-9._-]+)+$"
PARTNER_GATEWAY_PATTERN = r"^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):[0-9]{1,5}$"

WorkloadSpiffeId = Annotated[str, StringConstraints(pattern=WORKLOAD_ID, max_length=2048)]
"""A SPIFFE ID with a path."""
ServiceName = Annotated[str, StringConstraints(pattern=SERVICE)]
"""`namespace/name`."""
PartnerGatewayAddress = Annotated[str, StringConstraints(pattern=PARTNER_GATEWAY_PATTERN, max_length=261)]
"""`host:port`."""


def is_pem(bundle: str) -> bool:
    return "-----BEGIN CERTIFICATE-----" in bundle and not bundle.lstrip().startswith("{")


def federated_server_name(trust_domain: str) -> str:
    """Return the server name (SNI) that callers from a trust domain send to a partner's ingress."""
    return f"{trust_domain}.{CALLER_SUFFIX}"


def spiffe_trust_domain(spiffe_id: str) -> str:
    """Return the trust domain of a valid SPIFFE ID."""
    return spiffe_id.removeprefix("spiffe://").partition("/")[0]


class BundleEndpointPart(Part):
    """The partner's bundle endpoint (SPIFFE Federation). gtm never infers the trust domain from the URL, or
    the profile from the server's certificate."""

    url: str = Field(max_length=2048)
    """An https URL without user or password."""
    profile: Literal["https_web", "https_spiffe"]
    """`https_web`: the server has a publicly trusted certificate. `https_spiffe`: the server presents the
    X509-SVID of `spiffeId`."""
    spiffe_id: WorkloadSpiffeId | None = None
    """SPIFFE ID of the endpoint. Required with `https_spiffe`, and not allowed otherwise."""
    follow_redirects: bool = True
    """Follow up to three redirects, each under the same profile. Redirects are not cached."""

    @model_validator(mode="after")
    def _check_profile(self) -> Self:
        errors = _bundle_url_errors(self.url)
        if self.profile == "https_spiffe" and self.spiffe_id is None:
            errors.append("spiffeId: is missing; https_spiffe needs it to authenticate the server")
        if self.profile == "https_web" and self.spiffe_id is not None:
            errors.append("spiffeId: has no effect with https_web; remove it, or choose https_spiffe")
        raise_validation_errors([*errors, *_spiffe_id_errors("spiffeId", self.spiffe_id)])
        return self


class InboundPart(Part):
    """Grants partner callers access to local services. Callers that are not listed are denied."""

    callers: tuple[WorkloadSpiffeId, ...] = Field(min_length=1)
    """Exact SPIFFE IDs of the callers, usually the partner's gateways."""
    services: tuple[ServiceName, ...] = ()
    """Services, as `namespace/name`."""
    namespaces: tuple[Label, ...] = ()
    """Namespaces whose current and future services may all be called."""

    @model_validator(mode="after")
    def _check_callers_and_services(self) -> Self:
        errors = [error for caller in self.callers for error in _spiffe_id_errors("callers", caller)]
        if not (self.services or self.namespaces):
            errors.append("services: list at least one service or namespace; nothing is exposed by default")
        raise_validation_errors(errors)
        return self

    def allows(self, service: ServiceKey) -> bool:
        """Return whether these callers may call a local service."""
        return str(service) in self.services or service.namespace in self.namespaces


class PartnerTimeoutsPart(Part):
    """Timeouts of calls to a partner. The partner's own timeouts apply too."""

    request: Duration | None = Field(default=None, ge=0.001, le=3600)
    """Time from the end of the request to the end of the response, for all attempts together. By default
    there is no limit, so that downloads and streams can last."""
    idle: Duration | None = Field(default=None, ge=0.001, le=86400)
    """How long a request or stream may go without a byte in either direction. The default is 5 minutes."""


class RemoteServicePart(Part):
    """A partner service. Local callers reach it at `<name>.<namespace>.<Federation's name>.global`."""

    namespace: Label
    """Namespace of the service at the partner."""
    name: Label
    """Name of the service at the partner."""
    host: Host | None = None
    """Authority that the partner's gateway expects. The default is `<name>.<namespace>.global`, which gtm's
    gateways use."""
    further_ports: tuple[ValidPortNumber, ...] = Field(default=(), max_length=100)
    """Additional ports, reached as `<host>:<port>`. The partner must run gtm and share these ports. Like
    the first port, they support only HTTP and gRPC."""
    timeouts: PartnerTimeoutsPart | None = None
    """Timeouts of calls to this service."""

    @property
    def authority(self) -> str:
        """The authority that requests are sent with."""
        return self.host or f"{self.name}.{self.namespace}.global"


class OutboundPart(Part):
    """The partner's gateways and the services that local callers may reach through them."""

    gateways: tuple[PartnerGatewayAddress, ...] = Field(min_length=1, max_length=100)
    """`host:port` of the partner's ingress listeners. Requests are balanced across them and retried on
    another if one fails."""
    spiffe_id: WorkloadSpiffeId
    """SPIFFE ID that all these gateways must present."""
    services: tuple[RemoteServicePart, ...] = Field(min_length=1, max_length=1000)
    """Services that the partner offers."""
    clusters: tuple[Label, ...] = ()
    """Local clusters whose callers may reach the partner. The default is all clusters."""
    server_name: Host | None = None
    """Server name (SNI) to send. The default is `<trust domain of the calling
    cluster>.federated.gtm.internal`, which a gtm ingress uses to distinguish partners."""
    partner: Label | None = None
    """Name shared by the Federations of one partner's clusters. Calls to
    `<name>.<namespace>.<partner>.global` fail over among those that list the service."""
    priority: int | None = Field(default=None, ge=0, le=100)
    """Failover order under a shared host, lowest first. Equal priorities share the calls. The default is
    0."""

    @model_validator(mode="after")
    def _check_gateways_and_services(self) -> Self:
        errors = _spiffe_id_errors("spiffeId", self.spiffe_id)
        for gateway in self.gateways:
            if not 1 <= int(gateway.rpartition(":")[2]) <= 65535:
                errors.append(f"gateways: {gateway}: the port is not in 1..65535")
        keys = [(service.namespace, service.name) for service in self.services]
        for duplicate in sorted({key for key in keys if keys.count(key) > 1}):
            errors.append(f"services: {'/'.join(duplicate)} is listed twice; keep one")
        raise_validation_errors(errors)
        return self


class FederationSpec(Part):
    """A partner's trust domain. `inbound` allows calls from the partner and `outbound` allows calls to it.
    With neither, gtm only stores the partner's trust bundle."""

    trust_domain: ValidTrustDomainName
    """The partner's trust domain. If the partner runs gtm, this is the trust domain of one cluster."""
    bundle_endpoint: BundleEndpointPart | None = None
    """Endpoint from which the trust bundle is fetched. Without it, `bundle` is used until you change it."""
    bundle: SpiffeBundleJson | None = Field(default=None, max_length=1 << 20)
    """The partner's SPIFFE bundle, or its CA certificates as PEM. With `https_spiffe`, it authenticates the
    first fetch, and the last fetched bundle authenticates later ones. Changing it replaces the stored one."""
    inbound: tuple[InboundPart, ...] = ()
    """Partner callers and the local services that they may call. They get each service's first port. The
    annotation `gtm.internal/shared-ports` lists further ports, as in `shop/orders:9090,shop/cart:8081`."""
    outbound: OutboundPart | None = None
    """Partner services that local callers may reach."""
    reconnect: Duration = Field(default=600.0, ge=1, le=86400)
    """Age at which connections in both directions are closed gracefully. Identities are verified only when a
    connection opens."""

    @model_validator(mode="after")
    def _check_bundle_and_domain(self) -> Self:
        errors = [*self._bundle_errors(), *self._trust_domain_errors()]
        if self.inbound and len(federated_server_name(self.trust_domain)) > _MAX_HOST_LENGTH:
            errors.append("trustDomain: is too long for the server name (SNI) that identifies its callers")
        raise_validation_errors(errors)
        return self

    def _bundle_errors(self) -> list[str]:
        endpoint = self.bundle_endpoint
        if self.bundle is None:
            if endpoint is None:
                return [
                    "bundle: is missing, and there is no bundleEndpoint to fetch one from; set at least one"
                ]
            if (
                endpoint.spiffe_id is not None
                and spiffe_trust_domain(endpoint.spiffe_id) == self.trust_domain
            ):
                return ["bundle: is missing; https_spiffe needs it to authenticate the first fetch"]
            return []
        if "PRIVATE KEY-----" in self.bundle:
            return ["bundle: contains a private key; give only the partner's CA certificates"]
        if is_pem(self.bundle):
            return []
        try:
            document = json.loads(self.bundle)
        except (ValueError, RecursionError) as error:
            return [f"bundle: is not valid JSON: {error}; give a SPIFFE bundle or PEM certificates"]
        if not isinstance(document, dict) or not isinstance(document.get("keys"), list):
            return ["bundle: is not a SPIFFE bundle: it has no `keys` list"]
        return []

    def _trust_domain_errors(self) -> list[str]:
        """Return an error for each SPIFFE ID outside this trust domain, which could never authenticate."""
        spiffe_ids = [("inbound", caller) for inbound in self.inbound for caller in inbound.callers]
        if self.outbound:
            spiffe_ids.append(("outbound.spiffeId", self.outbound.spiffe_id))
        return [
            f"{path}: {spiffe_id} is not in {self.trust_domain}; each trust domain has its own Federation"
            for path, spiffe_id in spiffe_ids
            if spiffe_trust_domain(spiffe_id) != self.trust_domain
        ]


class Federation(ClusterWideBase):
    """SPIFFE federation with a partner's trust domain."""

    kind: Literal["Federation"] = "Federation"
    spec: FederationSpec

    @property
    def shared_ports(self) -> frozenset[str]:
        """The entries of the annotation."""
        entries = self.metadata.annotations.get(SHARED_PORTS, "").split(",")
        return frozenset(filter(None, map(str.strip, entries)))

    def callers_of(self, service: ServiceKey, further_port: int = 0) -> tuple[str, ...]:
        """Return the SPIFFE IDs that may call a local service's first port, or else `further_port`."""
        if further_port and f"{service}:{further_port}" not in self.shared_ports:
            return ()
        return tuple(
            caller for inbound in self.spec.inbound if inbound.allows(service) for caller in inbound.callers
        )

    def local_host(self, remote: RemoteServicePart) -> str:
        """Return the host at which local callers reach a partner service."""
        return f"{remote.name}.{remote.namespace}.{self.metadata.name}.global"

    def local_hosts(self, remote: RemoteServicePart) -> tuple[str, ...]:
        """Return `local_host`, and the host that the partner's clusters share if it differs."""
        partner = self.spec.outbound.partner if self.spec.outbound else None
        if partner in {None, self.metadata.name}:
            return (self.local_host(remote),)
        return self.local_host(remote), f"{remote.name}.{remote.namespace}.{partner}.global"


def _bundle_url_errors(url: str) -> list[str]:
    if "@" in url.removeprefix("https://").partition("/")[0]:
        return ["url: has a user or password; bundle endpoints do not use credentials"]
    if not _URL.fullmatch(url):
        return ["url: is not of the form https://host/path"]
    return []


def _spiffe_id_errors(field_path: str, spiffe_id: str | None) -> list[str]:
    segments = (spiffe_id or "").removeprefix("spiffe://").split("/")
    dotted = any(segment in {".", ".."} for segment in segments[1:])
    return (
        [f"{field_path}: {spiffe_id} has a `.` or `..` segment, which SPIFFE IDs do not allow"]
        if dotted
        else []
    )
