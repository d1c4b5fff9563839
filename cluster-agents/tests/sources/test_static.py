# SPDX-License-Identifier: Apache-2.0
import asyncio
import time
from collections.abc import Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import structlog
from prometheus_client import CollectorRegistry

from gtm.health.hysteresis import RiseFallThresholds
from gtm.model.errors import ConfigError
from gtm.model.ids import ServiceKey
from gtm.model.locality import Locality
from gtm.runtime.files.watcher import REMOVAL_DELAY_S
from gtm.runtime.waiting import cancel_and_wait
from gtm_agent.services import DiscoveredServices, ProbeKind, ProbeSpec
from gtm_agent.sources.static import StaticSource, read_services
from gtm_agent.sources.static_document import assign_generations

WEB = ServiceKey("shop", "web")
FILE = """
services:
  - {namespace: shop, name: web, port: 80, probe: {http: /healthz, interval: 1s, rise: 3, fall: 2},
     endpoints: [{address: 127.0.10.11, port: 9000, zone: a, labels: {version: v1}}]}
"""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "services.yaml"
    path.write_text(FILE)
    return path


def parse(path: Path, text: str) -> DiscoveredServices:
    path.write_text(text)
    return read_services(path)


def test_the_documented_example_is_read(path: Path) -> None:
    service = read_services(path)[WEB]
    assert service.probe == ProbeSpec(
        kind=ProbeKind.HTTP,
        path_service_or_query="/healthz",
        interval_s=1.0,
        timeout_s=0.5,
        thresholds=RiseFallThresholds(rise=3, fall=2),
    )
    (endpoint,) = service.endpoints
    assert endpoint.locality == Locality(zone="a")
    assert endpoint.labels == {"version": "v1"}
    assert [(port.name, port.port, port.protocol) for port in service.ports] == [("http", 80, "HTTP")]


@pytest.mark.parametrize(
    "text",
    [
        "services: [",
        "- a",
        "services: 3",
        "services: [{namespace: shop, name: web, port: 80, prot: HTTP}]",
        "services: [{namespace: shop, name: web, port: 80}, {namespace: shop, name: web, port: 80}]",
        "services: [{namespace: shop, name: web, port: 80}, {namespace: shop, name: web, port: 81}]",
    ],
)
def test_a_wrong_file_is_a_config_error(path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match=r"services\.yaml"):
        parse(path, text)


def test_generation_counts_changes_of_the_declaration(path: Path) -> None:
    first = read_services(path)
    same = assign_generations(first, read_services(path))
    changed = assign_generations(same, parse(path, FILE.replace("9000", "9001")))
    assert [services[WEB].static_source_generation for services in (first, same, changed)] == [0, 0, 1]


def _write(path: Path, text: str) -> None:
    path.write_text(text)


async def eventually(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(45):
        while not condition():  # noqa: ASYNC110  # a metric has no event
            await asyncio.sleep(0.01)


async def test_a_changed_file_is_taken_and_a_bad_one_is_not(path: Path) -> None:
    registry = CollectorRegistry()
    source = StaticSource(path, registry)
    seen: asyncio.Queue[DiscoveredServices] = asyncio.Queue()
    task = asyncio.create_task(source.run(seen.put_nowait))
    assert set(await seen.get()) == {WEB}

    with structlog.testing.capture_logs() as logs:
        _write(path, "services: [{namespace: shop}]")
        await eventually(lambda: registry.get_sample_value("gtm_source_errors_total") == 1)
    assert [line["event"] for line in logs] == ["services_file_rejected"]
    assert set(source.services) == {WEB}

    replacement = path.with_name("new")
    _write(replacement, FILE.replace("name: web", "name: api"))
    replacement.rename(path)
    async with asyncio.timeout(45):
        assert set(await seen.get()) == {ServiceKey("shop", "api")}
    task.cancel()


API = FILE.replace("name: web", "name: api").removeprefix("\nservices:\n")


@asynccontextmanager
async def reports(path, registry=None):
    """Run a source, and yield the list of its reports, each a set of service names."""
    names = []
    source = StaticSource(path, registry or CollectorRegistry())
    task = asyncio.create_task(source.run(lambda services: names.append({key.name for key in services})))
    try:
        yield names
    finally:
        await cancel_and_wait(task)


async def test_a_slow_generator_withdraws_nothing(path):
    async with reports(path) as names:
        await eventually(lambda: names)
        with path.open("w", buffering=1) as output:
            output.write("services:\n" + API)
            await asyncio.sleep(REMOVAL_DELAY_S + 1)
            output.write(FILE.removeprefix("\nservices:\n"))
        await eventually(lambda: len(names) > 1)
    assert names == [{"web"}, {"web", "api"}]


async def test_an_agent_that_starts_during_a_write_waits_for_it(path):
    with path.open("w") as output:
        async with reports(path) as names:
            await asyncio.sleep(0.5)
            output.write(FILE)
            output.close()
            await eventually(lambda: names)
    assert names == [{"web"}]


@pytest.mark.parametrize("text", ["", "# generated\n---\n"])
async def test_only_an_explicit_empty_list_withdraws_all_services(path, text):
    registry = CollectorRegistry()
    async with reports(path, registry) as names:
        await eventually(lambda: names)
        _write(path, text)
        await eventually(lambda: registry.get_sample_value("gtm_source_errors_total") or len(names) > 1)
        assert names == [{"web"}]
        _write(path, "services: []")
        await eventually(lambda: names == [{"web"}, set()])


async def test_an_edited_file_without_its_last_lines_waits_for_a_second_part(path):
    start = "services:\n- namespace: shop\n  name: web\n  port: %d\n"
    end = "  endpoints: [{address: 127.0.10.11, port: 9000}]\n"
    _write(path, start % 80 + end)
    source, seen = StaticSource(path, CollectorRegistry()), []
    task = asyncio.create_task(source.run(seen.append))
    await eventually(lambda: seen)
    written_s = time.monotonic()
    _write(path, start % 81)
    await eventually(lambda: not source.services[WEB].endpoints)
    await cancel_and_wait(task)
    assert time.monotonic() - written_s >= REMOVAL_DELAY_S  # a slow machine only waits longer


async def test_the_alert_omits_the_content_and_ends_when_the_file_is_restored(path):
    registry = CollectorRegistry()
    source, seen = StaticSource(path, registry), []
    task = asyncio.create_task(source.run(seen.append))
    await eventually(lambda: seen)
    _write(path, "services: s3cret")
    await eventually(source.alerts)
    (alert,) = source.alerts()
    assert f"{path} is rejected" in alert.message
    assert "s3cret" not in str(alert)
    assert registry.get_sample_value("gtm_source_file_rejected") == 1
    _write(path, FILE)
    await eventually(lambda: not source.alerts())
    assert registry.get_sample_value("gtm_source_file_rejected") == 0
    await cancel_and_wait(task)


def test_an_agent_never_starts_without_its_file(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"services\.yaml: No such file"):
        StaticSource(tmp_path / "services.yaml", CollectorRegistry())


SEVERAL = """
services:
- namespace: shop
  name: web
  port: 80
  further: [{name: rpc, port: 9090, protocol: GRPC}, {name: admin, port: 8081}]
  endpoints:
  - {address: 127.0.10.11, port: 9000, further: {rpc: 9001}}
"""


def test_each_port_of_a_service_is_where_its_endpoint_says_or_at_its_own_number(path: Path) -> None:
    service = parse(path, SEVERAL)[WEB]
    assert [(port.name, port.port, port.protocol) for port in service.ports] == [
        ("http", 80, "HTTP"),
        ("rpc", 9090, "GRPC"),
        ("admin", 8081, "HTTP"),
    ]
    assert service.target_ports(service.endpoints[0]) == {80: 9000, 9090: 9001, 8081: 8081}


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        ("name: admin", "name: rpc", "two ports have the same name"),
        ("name: admin", "name: http", "the first port is named http"),
        ("port: 8081", "port: 80", "two ports have the same number"),
        ("rpc: 9001", "grpc: 9001", "grpc is not one of the service's further ports"),
    ],
)
def test_ports_that_cant_be_told_apart_or_arent_there_are_faults(
    path: Path, before: str, after: str, reason: str
) -> None:
    with pytest.raises(ConfigError, match=reason):
        parse(path, SEVERAL.replace(before, after))
