# SPDX-License-Identifier: Apache-2.0
"""The fleet of the accelerated soak test: its resources, and the bytes that it writes to etcd in an hour."""

import time
from dataclasses import dataclass

import msgspec

from gtm import __version__
from gtm.model.document import GlobalService
from gtm.model.ids import ServiceKey
from gtm.model.plan import Source, SourceKind
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.model.vote import WitnessHeartbeat
from gtm.monitor.witness.settings import WitnessTiming
from gtm.store import codec, keys
from gtm.store.protocol import Put
from gtm_agent.reporting import load
from tests.support.ports import free_port
from tests.support.records import report

HOUR_S = 3600
CLUSTERS = ("eu", "us")
MANAGERS = ("m2", "m3")
"""The simulated managers. The measured manager, m1, writes its own heartbeat in real time."""
SERVICES = [ServiceKey("shop", f"service-{number}") for number in range(10)]
_CLOCK_EVERY_S = 1.0
_REVISION_BYTES = 50
"""About what etcd stores with each write besides the key and value: revisions, lease and page entry."""


@dataclass(frozen=True)
class PeriodicWrite:
    key: str
    value: bytes
    every_s: float

    @property
    def per_hour(self):
        return round(HOUR_S / self.every_s)

    @property
    def bytes_per_hour(self):
        return self.per_hour * (len(keys.DEFAULT_PREFIX + self.key) + len(self.value) + _REVISION_BYTES)

    def once(self):
        return Put(self.key, self.value)

    def whole_hour(self):
        """One write as large as all of the hour's. JSON allows trailing spaces, so managers still read it."""
        return Put(self.key, self.value.ljust(self.bytes_per_hour))


def periodic_writes(hour, start_s):
    """The records that the fleet rewrites on a timer, at their default intervals."""
    beat_s = WitnessTiming().heartbeat_interval_s
    rounds = round(hour * HOUR_S / WitnessTiming().probe_interval_s)
    heartbeat = WitnessHeartbeat(
        instance="0" * 32,
        sequence=round(hour * HOUR_S / beat_s),
        round=rounds,
        connected_round=rounds,
        wall_time_s=round(time.time(), 3),
        version=__version__,
        identity_from_s=start_s,
        identity_until_s=start_s + 365 * 24 * HOUR_S,
    )
    writes = [PeriodicWrite(keys.CLOCK, codec.encode(start_s + hour * HOUR_S), _CLOCK_EVERY_S)]
    writes += [
        PeriodicWrite(keys.heartbeat(name), codec.encode(heartbeat), beat_s)
        for name in (*CLUSTERS, *MANAGERS)
    ]
    for cluster in CLUSTERS:
        source = str(Source(SourceKind.CLUSTER, cluster))
        rates = {(service, source): 100.125 + hour % 24 for service in SERVICES}
        for shard, record in load.shard_load_reports(rates).items():
            writes.append(
                PeriodicWrite(keys.load(cluster, shard), codec.encode(record), load.REPORT_INTERVAL_S)
            )
    return writes


def service(number):
    """The resource that change `number` applies. Every tenth change of a service renames its host."""
    key = SERVICES[number % len(SERVICES)]
    return {
        "apiVersion": GlobalService.model_fields["api_version"].default,
        "kind": "GlobalService",
        "metadata": {
            "namespace": key.namespace,
            "name": key.name,
            "labels": {"release": f"{number:06d}"},
            "annotations": {"gtm.internal/removable": "true"},
        },
        "spec": {
            "hosts": [f"{key.name}-{number // (10 * len(SERVICES)):04d}.example.org"],
            "ports": [{"name": "http", "port": 80, "protocol": "HTTP"}],
        },
    }


def manifest(*numbers):
    return "\n---\n".join(msgspec.json.encode(service(number)).decode() for number in numbers)


def cluster_reports():
    """Healthy endpoints for every service, and gateways on loopback ports where nothing listens."""
    puts = []
    for cluster in CLUSTERS:
        ports = GatewayPorts(ingress=free_port(), public=free_port())
        profile = ClusterProfile(gateways=(Gateway(name="gw-0", addresses=("127.0.0.1",), ports=ports),))
        puts.append(Put(keys.profile(cluster), codec.encode(profile)))
        puts += [Put(keys.service_report(cluster, key), codec.encode(report(4, 4))) for key in SERVICES]
    return puts
