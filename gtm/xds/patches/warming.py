# SPDX-License-Identifier: Apache-2.0
"""How long a patch's value can keep a listener or an EnvoyCluster warming. Pure; never changes a value.

Meanwhile Envoy takes no other change of that listener or of any EnvoyCluster, and one that starts serves
nobody. It refuses nothing, so no agent would learn of it.
"""

from math import inf

from envoy.config.core.v3.base_pb2 import RemoteDataSource
from envoy.config.core.v3.config_source_pb2 import ConfigSource
from envoy.config.core.v3.health_check_pb2 import HealthCheck
from envoy.extensions.filters.http.jwt_authn.v3.config_pb2 import RemoteJwks
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

LONGEST_S = 30.0


def warming_fault(message: Message) -> str:
    """Why this very message, not those in it, may hold up all services for too long; '' = it can't."""
    wait_s, remedy = _longest_wait(message)
    if wait_s <= LONGEST_S:
        return ""
    return f"a silent peer would hold up all services for more than {LONGEST_S:g} s; {remedy}"


def _longest_wait(message: Message) -> tuple[float, str]:
    if isinstance(message, HealthCheck):
        wait_s = _seconds(message.timeout) + _seconds(message.initial_jitter)
        return wait_s, "shorten the health check's timeout and initial_jitter"
    if (
        isinstance(message, ConfigSource)
        and message.HasField("initial_fetch_timeout")
        and not message.HasField("ads")
    ):
        return _seconds(message.initial_fetch_timeout) or inf, "set a shorter initial_fetch_timeout, not 0s"
    if isinstance(message, RemoteDataSource):
        return _fetch_s(message, retries=1), "shorten http_uri.timeout and retry_policy"
    if isinstance(message, RemoteJwks) and message.HasField("async_fetch"):
        wait_s = _fetch_s(message, retries=int(message.HasField("retry_policy")))
        return 0.0 if message.async_fetch.fast_listener else wait_s, "set async_fetch.fast_listener"
    return 0.0, ""


def _fetch_s(source: RemoteDataSource | RemoteJwks, *, retries: int) -> float:
    """All tries and the pauses between them; `retries` is Envoy's default."""
    policy = source.retry_policy
    count: int = policy.num_retries.value if policy.HasField("num_retries") else retries
    first_s = _seconds(policy.retry_back_off.base_interval) or 1.0
    most_s = _seconds(policy.retry_back_off.max_interval) or 10 * first_s
    pauses_s = min(count * most_s, first_s * (2.0 ** min(count, 64) - 1))
    return (count + 1) * (_seconds(source.http_uri.timeout) or inf) + pauses_s


def _seconds(duration: Duration) -> float:
    return duration.seconds + duration.nanos / 1e9
