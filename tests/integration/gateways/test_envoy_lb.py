# SPDX-License-Identifier: Apache-2.0
"""Compares the prediction of Envoy's load balancing with request counts from a real Envoy.

One Envoy holds every case as an EnvoyCluster. Its endpoints are one internal listener under many names, so
that no case needs a port; requests are pipelined over a Unix socket, and each answer names its endpoint.
Priorities are drawn at random: counts may be five standard deviations off. All else is exact or a rotation.
"""

import asyncio
import json
import random
import re
import socket
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from envoy.config.core.v3 import health_check_pb2
from envoy.config.endpoint.v3 import endpoint_pb2

from gtm.model.ids import Position, ServiceKey
from gtm.model.locality import Locality
from gtm.routing.envoy_lb import AssignmentLoads, LocalityHosts, assignment_loads
from gtm.xds.gateway.localize import EndpointHealth, LocalEndpoint, add_local_endpoints
from gtm.xds.resource import make_snapshot
from gtm.xds.resources.cluster.endpoints import (
    GatewayAddress,
    WeightedLocality,
    load_assignment,
    local_cluster_locality,
    peer_cluster_locality,
    serialise_localities,
)
from gtm.xds.resources.names import egress_cluster
from tests.support.envoy import Envoy, eventually

pytestmark = pytest.mark.integration

REQUESTS = 600
REFUSED = 8
BATCH = 100
HEALTHY, UNHEALTHY, DEGRADED, DRAINING = "HEALTHY", "UNHEALTHY", "DEGRADED", "DRAINING"
MARK = b"]\r\n"
ANSWER = re.compile(rb"\r\nwho: \[([^\]]*)\]\r\n")
TYPES = "type.googleapis.com/envoy.extensions"


@dataclass(frozen=True, slots=True)
class Place:
    """One locality: healthy hosts, those degraded or draining; the rest of `hosts` is unhealthy."""

    healthy: int
    hosts: int
    weight: int = 1
    degraded: int = 0
    draining: int = 0

    def hosts_counted(self) -> LocalityHosts:
        """Return the host counts that the prediction takes as input."""
        return LocalityHosts(self.weight, self.hosts, self.healthy, self.degraded, self.draining)

    def statuses(self) -> list[str]:
        """Health status of each host."""
        sick = self.hosts - self.healthy - self.degraded - self.draining
        return (
            [HEALTHY] * self.healthy
            + [DEGRADED] * self.degraded
            + [DRAINING] * self.draining
            + [UNHEALTHY] * sick
        )


@dataclass(frozen=True, slots=True)
class Case:
    """Priorities of localities and the settings of their EnvoyCluster."""

    name: str
    levels: tuple[tuple[Place, ...], ...]
    factor: int = 140
    threshold: float = 50
    weighted: bool = True

    def predicted(self) -> AssignmentLoads:
        """Return the predicted loads."""
        return assignment_loads(
            [[place.hosts_counted() for place in level] for level in self.levels],
            overprovisioning_percent=self.factor,
            panic_threshold_percent=self.threshold,
            locality_weighted=self.weighted,
        )


def levels(*percents: int, hosts: int = 20) -> tuple[tuple[Place, ...], ...]:
    """Return one locality per priority, each with the given percentage of healthy hosts."""
    return tuple((Place(percent * hosts // 100, hosts),) for percent in percents)


def table() -> list[Case]:
    """Health patterns that Envoy's documentation has tables of, and those it is silent about."""
    rows: list[tuple[int, ...]] = []
    rows += [(100, 100), (72, 100), (71, 100), (50, 100), (25, 100), (0, 100), (50, 60), (5, 65), (20, 50)]
    rows += [(100, 100, 100), (72, 72, 100), (71, 71, 100), (50, 50, 50), (25, 100, 100), (25, 25, 100)]
    rows += [(25, 25, 20), (25, 25, 50), (0, 0), (100,), (40,), (0,)]
    cases = [
        Case("-".join(map(str, row)), levels(*row, hosts=100 if any(p % 5 for p in row) else 20))
        for row in rows
    ]
    one_sick = Place(1, 4)
    cases += [
        Case("huge factor stays", levels(5, 100), factor=100_000),
        Case("factor 100", levels(70, 100), factor=100),
        Case("no panic, none healthy", levels(0, 0), threshold=0),
        Case("panic at 1, none healthy", ((Place(0, 3),), (Place(0, 1),)), threshold=1),
        Case("no panic, some healthy", levels(10, 10), threshold=0),
        Case("a part of a percent is cut off", ((Place(101, 200),),), factor=100, threshold=50.9),
        Case("the next percent isn't", ((Place(101, 200),),), factor=100, threshold=51),
        Case("29 percent are 28 to Envoy", ((Place(2, 7),),), factor=100, threshold=29),
        Case("degraded after all healthy", ((Place(0, 4, degraded=4),), (Place(4, 4),))),
        Case("healthy and degraded in one", ((Place(1, 2, degraded=1),), (Place(0, 2),))),
        Case("healthy, degraded, three levels", ((Place(2, 20, degraded=4),), (Place(4, 20, degraded=2),)
                                                 , (Place(2, 20),)), threshold=0),
        Case("only degraded", ((Place(0, 10, degraded=3),), (Place(0, 10, degraded=2),)), threshold=0),
        Case("draining is left out of the count", ((Place(1, 4, draining=3),), (Place(4, 4),))),
        Case("unhealthy isn't", ((one_sick,), (Place(4, 4),))),
        Case("one draining, one unhealthy", ((Place(2, 4, draining=1),), (Place(4, 4),))),
        Case("all draining", ((Place(0, 4, draining=4),), (Place(4, 4),))),
        Case("everything draining", ((Place(0, 6, draining=6),), (Place(0, 3, draining=3),))),
        Case("one priority panics in part", ((one_sick, Place(1, 1)),)),
        Case("it doesn't below the threshold", ((one_sick, Place(1, 1)),), threshold=1),
        Case("an empty priority", ((Place(0, 0),), (Place(4, 4),))),
        Case("weights without their setting", ((Place(2, 2, 1), Place(2, 2, 9)),), weighted=False),
        Case("no weight, no load", ((Place(2, 2, 0), Place(2, 2, 1)),)),
        Case("no weight at all", ((Place(1, 1, 0), Place(3, 3, 0)),)),
        Case("only the unweighted are healthy", ((Place(1, 4, 0), Place(0, 1, 7)),), threshold=0),
        Case("sixty, thirty, ten", ((Place(2, 2, 60), Place(1, 1, 30), Place(3, 3, 10)), (Place(1, 1),))),
        Case("degraded localities by weight",
             ((Place(0, 4, 1, degraded=2), Place(0, 4, 3, degraded=4)),), threshold=0),
        Case("draining in a locality", ((Place(1, 4, 1, draining=2), Place(4, 4, 2)),)),
    ]  # fmt: skip
    cases += [
        Case(f"weights 1 and 2, {x} % healthy", ((Place(x, 100, 1), Place(100, 100, 2)),), threshold=0)
        for x in (100, 70, 69, 50, 25, 0)
    ]
    return cases


def drawn(count: int) -> list[Case]:
    """Return cases with random health patterns and settings."""
    draw = random.Random(4)
    found = []
    for number in range(count):
        parts = []
        for _ in range(draw.randint(1, 4)):
            level = []
            for _ in range(draw.randint(1, 3)):
                healthy, degraded, draining, sick = (draw.choice((0, 0, 1, 2, 5)) for _ in range(4))
                hosts = healthy + degraded + draining + sick
                level.append(Place(healthy, hosts, draw.randint(1, 5), degraded, draining))
            parts.append(tuple(level))
        found.append(
            Case(
                f"drawn {number}",
                tuple(parts),
                factor=draw.choice((100, 140, 200, 100_000)),
                threshold=draw.choice((0, 1, 50, 100)),
                weighted=draw.random() < 0.8,
            )
        )
    return found


# What gtm compiles: eu's callers, 60 % at home in two zones and 40 % to us, ap as fallback

WEB = ServiceKey("shop", "web")
OWN_SHARES = {
    "all well": ((2, 0), (1, 0), 60),
    "half of one zone sick": ((1, 1), (1, 0), 60),
    "one zone sick": ((0, 2), (1, 0), 60),
    "one of many well": ((1, 9), (0, 9), 60),
    "all sick": ((0, 2), (0, 1), 0),
}
"""(healthy, sick) endpoints of both zones, and the percent of requests that stays at home."""


def compiled(name: str, zones: Sequence[tuple[int, int]]) -> Case:
    """The assignment that a gateway of eu is given, as a case."""
    own = tuple(
        LocalEndpoint(
            address=f"127.9.{zone}.{host + 1}",
            port=80,
            locality=Locality("r", f"z{zone}"),
            health=EndpointHealth.HEALTHY if host < healthy else EndpointHealth.UNHEALTHY,
        )
        for zone, (healthy, sick) in enumerate(zones)
        for host in range(healthy + sick)
    )
    peers = [
        WeightedLocality(
            weight, peer_cluster_locality(peer, peer, "", (GatewayAddress(f"127.8.0.{number}", 15443),))
        )
        for number, (peer, weight) in enumerate((("us", 40), ("ap", 100)), start=1)
    ]
    localities = serialise_localities(
        [[WeightedLocality(60, local_cluster_locality("r")), peers[0]], [peers[1]]]
    )
    resource = load_assignment(egress_cluster(WEB), localities)
    filled = add_local_endpoints(make_snapshot(Position(1, 1), [resource]), {WEB: own}).load_assignments[
        resource.name
    ]
    message = endpoint_pb2.ClusterLoadAssignment.FromString(filled.body)
    found: list[list[Place]] = [[] for _ in {group.priority for group in message.endpoints}]
    for group in message.endpoints:
        sick = [one.health_status == health_check_pb2.UNHEALTHY for one in group.lb_endpoints]
        place = Place(sick.count(False), len(sick), group.load_balancing_weight.value)
        found[group.priority].append(place)
    factor = message.policy.overprovisioning_factor.value
    return Case(name, tuple(map(tuple, found)), factor=factor, threshold=1)


COMPILED = [compiled(name, zones) for name, (*zones, _) in OWN_SHARES.items()]
CASES = [*table(), *drawn(16), *COMPILED]


@dataclass(slots=True)
class Counted:
    """Requests by (priority, locality, health status), and those refused."""

    given: Counter[tuple[int, int, str]] = field(default_factory=Counter)
    refused: int = 0

    @property
    def total(self) -> int:
        """Return the number of responses."""
        return self.given.total() + self.refused


def http(name: str, route_config: dict[str, Any]) -> dict[str, Any]:
    """The network filter of an HTTP listener."""
    router = {"@type": f"{TYPES}.filters.http.router.v3.Router"}
    config = {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": name,
        "delayed_close_timeout": "0s",
        "http_filters": [{"name": "router", "typed_config": router}],
        "route_config": route_config,
    }
    return {"filters": [{"name": name, "typed_config": config}]}


def envoy_cluster(number: int, case: Case) -> dict[str, Any]:
    raw = {"@type": f"{TYPES}.transport_sockets.raw_buffer.v3.RawBuffer"}
    internal = {
        "@type": f"{TYPES}.transport_sockets.internal_upstream.v3.InternalUpstreamTransport",
        "transport_socket": {"name": "raw", "typed_config": raw},
    }
    endpoints = [
        {
            "priority": priority,
            "locality": {"zone": f"zone-{place_number}"},
            **({"load_balancing_weight": place.weight} if place.weight else {}),
            "lb_endpoints": [
                {"health_status": status, "endpoint": {"address": {"envoy_internal_address": {
                    "server_listener_name": "sink",
                    "endpoint_id": f"{priority}-{place_number}-{host}-{status}",
                }}}}
                for host, status in enumerate(place.statuses())
            ],
        }
        for priority, level in enumerate(case.levels)
        for place_number, place in enumerate(level)
    ]  # fmt: skip
    return {
        "name": str(number),
        "type": "STATIC",
        "transport_socket": {"name": "internal", "typed_config": internal},
        "common_lb_config": {
            "healthy_panic_threshold": {"value": case.threshold},
            **({"locality_weighted_lb_config": {}} if case.weighted else {}),
        },
        "load_assignment": {
            "cluster_name": str(number),
            "endpoints": endpoints,
            "policy": {"overprovisioning_factor": case.factor},
        },
    }


def bootstrap(path: Path, cases: Sequence[Case]) -> str:
    routes = [
        {"match": {"path": f"/{number}"}, "route": {"cluster": str(number)}} for number in range(len(cases))
    ]
    who = {"header": {"key": "who", "value": "[%UPSTREAM_HOST% %RESPONSE_FLAGS%]"}}
    front = {
        "response_headers_to_add": [who],
        "virtual_hosts": [{"name": "all", "domains": ["*"], "routes": routes}],
    }
    ok = [{"match": {"prefix": "/"}, "direct_response": {"status": 200}}]
    back = {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": ok}]}
    internal = {"@type": f"{TYPES}.bootstrap.internal_listener.v3.InternalListener"}
    return json.dumps(
        {
            "bootstrap_extensions": [{"name": "internal", "typed_config": internal}],
            "static_resources": {
                "clusters": [envoy_cluster(number, case) for number, case in enumerate(cases)],
                "listeners": [
                    {
                        "name": "front",
                        "address": {"pipe": {"path": str(path)}},
                        "filter_chains": [http("front", front)],
                    },
                    {"name": "sink", "internal_listener": {}, "filter_chains": [http("sink", back)]},
                ],
            },
        }
    )


def connect(path: Path) -> socket.socket | None:
    """A connection; None while nobody listens."""
    found = socket.socket(socket.AF_UNIX)
    found.settimeout(30)
    try:
        found.connect(str(path))
    except OSError:
        found.close()
        return None
    return found


def pipeline(path: Path, number: int, count: int) -> list[bytes]:
    """Up to `count` answers over one connection; fewer where Envoy closes it, as it does after refusals."""
    opened = connect(path)
    assert opened is not None
    request = f"GET /{number} HTTP/1.1\r\nhost: any\r\n\r\n".encode()
    answers: list[bytes] = []
    with opened:
        while len(answers) < count:
            batch = min(BATCH, count - len(answers))
            data = b""
            try:
                opened.sendall(request * batch)
                while data.count(MARK) < batch and (part := opened.recv(1 << 20)):
                    data += part
            except BrokenPipeError, ConnectionResetError:
                batch = 0
            found = ANSWER.findall(data)
            answers += found
            if not batch or len(found) < batch:
                break
    return answers


def count_requests(path: Path, number: int, count: int) -> Counted:
    counted = Counted()
    while counted.total < count:
        answers = pipeline(path, number, count - counted.total)
        assert answers, f"EnvoyCluster {number}: a connection without any answer"
        for who, times in Counter(answers).items():
            host, flags = who.decode().rsplit(" ", 1)
            if flags == "UH":
                counted.refused += times
                continue
            assert flags == "-", who
            priority, place, _, status = host.rpartition("/")[2].split("-")
            counted.given[int(priority), int(place), status] += times
    return counted


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def measured(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[dict[str, Counted]]:
    """Counted requests of every case."""
    folder = tmp_path_factory.mktemp("lb")
    path = folder / "s"
    envoy = await Envoy.start(folder, bootstrap(path, CASES), "")
    try:

        def listening() -> bool:
            opened = connect(path)
            if opened is not None:
                opened.close()
            return opened is not None

        await eventually(listening, f"an Envoy on {path}")
        yield await asyncio.to_thread(count_all, path)
    finally:
        await envoy.kill()


def count_all(path: Path) -> dict[str, Counted]:
    """Send each case's requests in turn. A case that must reject all requests gets only a few."""
    found = {}
    for number, case in enumerate(CASES):
        is_refused = case.predicted().rejected_percent > 0
        found[case.name] = count_requests(path, number, REFUSED if is_refused else REQUESTS)
    return found


def share_of(case: Case, key: tuple[int, int, str], predicted: AssignmentLoads) -> float:
    """Predicted part of all requests, 0 to 1, that one health status of one locality gets."""
    priority, place_number, status = key
    load, place = (
        predicted.localities_by_priority[priority][place_number],
        case.levels[priority][place_number],
    )
    hosts = place.statuses().count(status)
    part = load.panic_percent * hosts / place.hosts if place.hosts else 0.0
    part += load.healthy_percent * (status == HEALTHY) + load.degraded_percent * (status == DEGRADED)
    return part / 100


@pytest.mark.parametrize("case", CASES, ids=[case.name for case in CASES])
def test_envoy_distributes_requests_as_predicted(case: Case, measured: dict[str, Counted]) -> None:
    counted, predicted = measured[case.name], case.predicted()
    total = counted.total
    keys = [
        (priority, place, status)
        for priority, level in enumerate(case.levels)
        for place in range(len(level))
        for status in (HEALTHY, DEGRADED, DRAINING, UNHEALTHY)
    ]
    if predicted.rejected_percent > 0:
        assert predicted.rejected_percent == pytest.approx(100)
        assert counted.refused == total
        return
    assert counted.refused == 0
    for key in keys:
        share = share_of(case, key, predicted)
        is_certain = share < 1e-9 or share > 1 - 1e-9
        slack = 0 if is_certain else 5 * (total * share * (1 - share)) ** 0.5 + 3
        assert abs(counted.given[key] - total * share) <= slack + 1e-6, (key, counted, predicted)


@pytest.mark.parametrize("name", OWN_SHARES)
def test_a_compiled_assignment_keeps_the_plans_shares(name: str, measured: dict[str, Counted]) -> None:
    """The local share stays local while one endpoint is healthy, and then goes to the same-priority peer."""
    counted, (*_, percent) = measured[name], OWN_SHARES[name]
    at_home = sum(
        count for (priority, place, _), count in counted.given.items() if (priority, place) < (0, 2)
    )
    assert abs(at_home - counted.total * percent / 100) <= 5
    assert counted.given[0, 2, HEALTHY] == counted.total - at_home
