# SPDX-License-Identifier: Apache-2.0
"""Rise and fall, host names, and the independence of checks. Names resolve through a table."""

import asyncio
import threading
import time
from collections import Counter
from itertools import pairwise

from gtm.model.document.health_check import HealthCheck
from gtm.model.vote import UNRESOLVED
from gtm.monitor.checks.resolver import MAX_ADDRESSES, HostResolution, Resolver, system_lookup
from gtm.monitor.checks.scheduler import CheckScheduler
from gtm.monitor.checks.settings import CheckSettings
from gtm.monitor.checks.target import AddressHealth, CheckTarget
from tests.support.checked_servers import OK, Site, hang
from tests.support.waiting import until

CHECK = HealthCheck(interval="50ms", timeout="10m", rise=3, fall=2)
LOOPBACK = CheckSettings(allowed_networks=["127.0.0.0/24"])
DOWN = b"HTTP/1.1 503 No\r\n\r\n"
HERE = "127.0.0.1"


class Recorder:
    """Records each change with the number of checks before it."""

    def __init__(self, **options):
        self.outcomes, self.changes = [], []
        self.scheduler = CheckScheduler(LOOPBACK, self._changed, on_outcome=self.outcomes.append, **options)

    def _changed(self, key):
        self.changes.append((len(self.outcomes), self.scheduler.results(key)))


def scripted(*responses):
    remaining = list(responses)

    async def respond(_, writer):
        writer.write(remaining.pop(0) if remaining else OK)

    return Site(respond)


async def test_rise_and_fall_count_consecutive_results():
    seen = Recorder()
    script = (OK, DOWN, OK, DOWN, DOWN, DOWN, b"junk\n", OK, OK, DOWN)
    async with scripted(*script).running() as site, seen.scheduler as scheduler:
        scheduler.update({"web": CheckTarget(CHECK, HERE, site.port)})
        await until(lambda: len(seen.outcomes) >= 15)
    assert [(count, *results[HERE][:2]) for count, results in seen.changes] == [
        (1, True, ""),
        (5, False, "HTTP 503"),
        (7, False, "not an HTTP response"),
        (10, False, "HTTP 503"),
        (13, True, "HTTP 503"),
    ]


async def test_a_known_failure_needs_rise_checks_after_a_restart():
    seen = Recorder()
    async with Site().running() as site:
        known = {"web": {HERE: AddressHealth(False, "HTTP 503")}}
        seen.scheduler.update({"web": CheckTarget(CHECK, HERE, site.port)}, known)
        async with seen.scheduler:
            await until(lambda: seen.changes)
    assert seen.changes == [(3, {HERE: AddressHealth(True, "HTTP 503")})]


async def test_a_stalled_process_does_not_bring_back_a_slow_address():
    async def slow(_, writer):
        time.sleep(0.6)  # noqa: ASYNC251 - stalls the loop, which extends the timeout
        writer.write(OK)

    seen, down = Recorder(), {HERE: AddressHealth(False, "timeout after 0.5s")}
    check = HealthCheck(interval="50ms", timeout="500ms", rise=1)
    async with Site(slow).running() as site:
        seen.scheduler.update({"web": CheckTarget(check, HERE, site.port)}, {"web": down})
        async with seen.scheduler as scheduler:
            await until(lambda: "passed" in seen.outcomes)
            assert scheduler.results("web") == down


async def test_each_resolved_address_has_its_own_health_and_the_allow_list_applies():
    seen = Recorder(lookup=lambda _: [HERE, "127.0.0.2", "127.0.1.1"])
    async with (
        Site().running() as site,
        Site(DOWN).running("127.0.0.2", site.port),
        Site().running("127.0.1.1", site.port) as forbidden,
        seen.scheduler as scheduler,
    ):
        scheduler.update({"web": CheckTarget(CHECK, "lb.test", site.port)})
        expected = {
            HERE: AddressHealth(True),
            "127.0.0.2": AddressHealth(False, "HTTP 503"),
            "127.0.1.1": AddressHealth(local_error="address is outside checks.allowed_networks"),
        }
        await until(lambda: scheduler.results("web") == expected)
        scheduler.update({"second": CheckTarget(CHECK, "lb.test", site.port)})
        await until(lambda: scheduler.results("second") == expected)
    assert not forbidden.requests
    assert f"Host: lb.test:{site.port}\r\n".encode() in site.requests[0]


async def test_a_missing_name_is_unhealthy_but_a_broken_resolver_is_not():
    def lookup(name):
        if name == "broken.test":
            raise OSError
        return []

    async with Recorder(lookup=lookup).scheduler as scheduler:
        scheduler.update({name: CheckTarget(CHECK, name, 80) for name in ("gone.test", "broken.test")})
        await until(lambda: scheduler.results("gone.test")[UNRESOLVED].healthy is False)
        await until(lambda: scheduler.results("broken.test")[UNRESOLVED].local_error)
        assert scheduler.results("broken.test")[UNRESOLVED].healthy is None


async def test_hanging_targets_and_lookups_delay_no_other_check():
    release = threading.Event()

    def lookup(name):
        if name != "fast.test":
            release.wait()
            return []
        return [HERE]

    seen = Recorder(lookup=lookup)
    try:
        async with Site(hang).running() as stuck, Site().running() as site, seen.scheduler as scheduler:
            targets = {f"stuck{n}": CheckTarget(CHECK, HERE, stuck.port, f"n{n}.test") for n in range(50)}
            targets |= {f"slow{n}": CheckTarget(CHECK, f"slow{n}.test", site.port) for n in range(40)}
            scheduler.update({**targets, "fast": CheckTarget(CHECK, "fast.test", site.port)})
            await until(lambda: len(seen.outcomes) >= 5 and len(stuck.requests) == 50)
            assert Counter(seen.outcomes).keys() == {"passed"}
    finally:
        release.set()


async def test_overdue_checks_do_not_all_start_in_one_loop_iteration():
    seen, counts = Recorder(first_check_within_s=0), [0]
    async with seen.scheduler as scheduler:
        scheduler.update({n: CheckTarget(CHECK, "127.0.1.1", n + 1) for n in range(500)})  # forbidden: quick
        while counts[-1] < 500:
            turn = asyncio.get_running_loop().create_future()
            turn.get_loop().call_soon(turn.set_result, None)
            await turn
            counts.append(len(seen.outcomes))
    assert max(after - before for before, after in pairwise(counts)) <= 50


class FastLoop(asyncio.SelectorEventLoop):
    def time(self):
        return super().time() * 100

    def _run_once(self):
        self.call_soon(lambda: None)  # never block, because the selector counts real seconds
        super()._run_once()


def test_a_name_keeps_its_addresses_until_the_resolver_is_sure():
    many = [f"127.0.0.{n}" for n in range(100, 200)]
    answers = [[HERE], None, [], ["127.0.0.2"], [], [], many]
    seen = []

    def lookup(_):
        if (answer := answers.pop(0) if answers else many) is None:
            raise OSError
        return answer

    def record(resolution):
        if "timed out" not in resolution.error:  # a slow thread, on this fast clock
            seen.append(resolution)

    async def watch():
        task = asyncio.create_task(Resolver(lookup).watch("lb.test", record))
        await until(lambda: len(seen) >= 5, 4500)
        task.cancel()

    with asyncio.Runner(loop_factory=FastLoop) as runner:
        runner.run(watch())
    assert seen[:5] == [
        HostResolution((HERE,)),
        HostResolution((HERE,), "name resolution failed"),
        HostResolution(("127.0.0.2",)),
        HostResolution(()),
        HostResolution(tuple(many[:MAX_ADDRESSES])),
    ]


def test_the_system_resolver_resolves_localhost():
    assert HERE in system_lookup("localhost")


async def test_an_unexpected_exception_keeps_the_last_result():
    def lookup(_):
        raise RuntimeError("secret")

    seen, healthy = Recorder(lookup=lookup), {HERE: AddressHealth(True)}
    unencodable = CHECK.model_copy(update={"host": "\udc80"})
    async with Site().running() as site, seen.scheduler as scheduler:
        scheduler.update({"web": CheckTarget(unencodable, HERE, site.port)}, {"web": healthy})
        await until(lambda: len(seen.outcomes) > CHECK.fall)
        assert set(seen.outcomes) == {"local_error"}
        assert scheduler.results("web")[HERE].healthy
        assert "internal error: UnicodeEncodeError at http.py:" in scheduler.results("web")[HERE].local_error
        scheduler.update({"name": CheckTarget(CHECK, "lb.test", site.port)})
        await until(lambda: "RuntimeError" in scheduler.results("name")[UNRESOLVED].local_error)
    assert "secret" not in scheduler.results("name")[UNRESOLVED].local_error
