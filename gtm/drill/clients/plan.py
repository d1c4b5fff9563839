# SPDX-License-Identifier: Apache-2.0
"""What a drill's clients need to know about the probed services. A manager computes it with the forecast."""

import msgspec

from gtm.model.document import DrillPlanSpec
from gtm.model.ids import Cidr, ClusterName, PortNumber, Sentence, ServiceName

MAX_REQUESTS_PER_S = 50.0
"""The limit for all clients together."""
_DEFAULT_REQUESTS_PER_S = 8.0
"""For all clients together, because they share one source address and may all end up at one site. A limit of
10 requests/s then has room for health checks from the same machine."""
_MAX_CLIENT_REQUESTS_PER_S = 10.0
_MIN_REQUESTS_PER_S = 2.0
_MAX_REQUESTS = 200_000
"""The runner keeps every sample, so a long drill sends its requests more slowly."""


class DrillNameServer(msgspec.Struct, frozen=True, kw_only=True):
    """A name server of the probed name's zone."""

    name: str
    """Its name in the NS record, or the name of a gtm node."""
    addresses: tuple[str, ...] = ()
    """Empty if the zone has no addresses for it. The runner then resolves `name`."""
    ports: tuple[PortNumber, ...] = (53,)
    """The ports to try, in order."""
    is_fallback: bool = False
    """True for a gtm node's own address, which is asked only if no server of the NS records responds."""


class DrillSite(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster of a probed service."""

    cluster: ClusterName
    """Name of the cluster."""
    addresses: tuple[str, ...] = ()
    """All its addresses and CNAME targets."""
    answered: tuple[str, ...] = ()
    """The addresses and CNAME targets that DNS may return now."""
    checked_ports: tuple[PortNumber, ...] = ()
    """The ports of its health checks. Empty if nothing checks it."""
    unchecked: tuple[str, ...] = ()
    """The targets that no health check dials, because of `checkAddress` or `check: false`."""
    hosts: tuple[str, ...] = ()
    """The service's hosts, if the site gets the traffic. It needs a certificate for each."""
    lab_ports: dict[str, PortNumber] = {}
    """The public port of each gateway on loopback. In a lab, it replaces the port in the probe's URL."""
    takes_over: bool = False
    """Whether the forecast gives it more of the service's traffic."""
    loses_traffic: bool = False
    """Whether the forecast gives it less of the service's traffic."""
    is_closed: bool = False
    """Whether it is the standby of a single-active service."""


class DrillClientLocality(msgspec.Struct, frozen=True, kw_only=True):
    """A client locality that the drill sends requests for."""

    name: str
    """Name of the client locality."""
    subnets: tuple[Cidr, ...] = ()
    """Client subnets within the locality. Empty if the answers do not depend on them."""
    sites_during: tuple[ClusterName, ...] = ()
    """The clusters that are forecast to serve it during the fault."""


class DrillProbePlan(msgspec.Struct, frozen=True, kw_only=True):
    """The clients of one `http` probe. Each probe also has a client that uses the system resolver."""

    probe: str
    """Name of the probe."""
    service: ServiceName = ""
    """Empty if the probe names no service."""
    is_steered: bool = False
    """Whether gtm's DNS answers decide where the probe's requests go."""
    name_servers: tuple[DrillNameServer, ...] = ()
    """The servers that the localities' clients ask."""
    localities: tuple[DrillClientLocality, ...] = ()
    """The localities that have clients."""
    sites: tuple[DrillSite, ...] = ()
    """The clusters that may serve the probe's requests."""
    sites_by_host: dict[str, tuple[DrillSite, ...]] = {}
    """If the probe names no service, the sites behind each steered name that it may be an alias of."""
    manager_rejection: str = ""
    """Why a manager must not read the probe's secret files. Empty if it may."""


class DrillClientPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The clients of a drill's `http` probes."""

    probes: tuple[DrillProbePlan, ...] = ()
    """One entry for each `http` probe, in the scenario's order."""
    clusters: tuple[ClusterName, ...] = ()
    """All clusters that a gateway's response may name."""
    requests_per_second: float = 0.0
    """The highest request rate of all clients together."""
    queries_per_second: float = 0.0
    """The highest rate of the queries that sample the name servers."""
    not_tested: tuple[Sentence, ...] = ()
    """What the clients cannot test."""


def fault_duration_s(spec: DrillPlanSpec) -> float:
    """Return the length of all phases and pauses."""
    pauses_s = sum(action.pauses.before + action.pauses.after for action in spec.method)
    return pauses_s + sum(phase.hold for phase in spec.phases)


def wanted_request_rate(requests_per_second: float | None) -> float:
    """Return a scenario's `requestsPerSecond`, or its default."""
    return requests_per_second or _DEFAULT_REQUESTS_PER_S


def total_request_rate(spec: DrillPlanSpec, client_count: int) -> float:
    """Return the requests per second that `client_count` clients send together."""
    return min(wanted_request_rate(spec.requests_per_second), total_query_rate(spec, client_count))


def total_query_rate(spec: DrillPlanSpec, client_count: int) -> float:
    """Return the highest rate of samples of one kind. A site's rate limit does not apply to DNS."""
    limit = min(MAX_REQUESTS_PER_S, max(_MIN_REQUESTS_PER_S, _MAX_REQUESTS / fault_duration_s(spec)))
    return round(min(limit, client_count * _MAX_CLIENT_REQUESTS_PER_S), 1)
