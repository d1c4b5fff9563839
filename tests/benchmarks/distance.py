# SPDX-License-Identifier: Apache-2.0
"""The latency of requests to another region, through gtm's gateways and through minimal Envoy pairs.

    python -m tests.benchmarks.distance [--rows 20kb,loss] [--pairs gtm,http1] [--seconds 20]
                                        [--bbr] [--megabits 100]

It needs root. A two-site lab runs in a network namespace of its own, with CUBIC and a round trip of 160 ms.
Callers are in eu, and the backend is in us. Requests arrive in an open loop, at the same random times for
each pair. A latency counts from the time at which the request was due, and a failed request's is infinite.

With `--bbr`, gtm's gateways have that setting. The gain is the algorithm's and not gtm's, so a minimal pair
with BBR runs too.
"""

import argparse
import asyncio
import math
import multiprocessing
import random
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

import aiohttp
import grpc

from gtm.model.syntax.quantity import parse_duration
from gtm.runtime.telemetry.log import configure_logging
from tests.benchmarks.distance_backend import GRPC_METHOD
from tests.benchmarks.distance_lab import (
    DOWNLOADS,
    GRPC,
    GTM,
    HTTP1,
    HTTP1_BBR,
    HTTP2,
    REMOTE,
    STANDBY,
    DistanceLab,
    Entry,
)
from tests.support.long_link import limit_bandwidth, network_with
from tests.support.waiting import until_answered

_TIMEOUT_S = 15.0
_WARM_UP_S = 3.0
_BEFORE_BLACKOUT_S, _AFTER_BLACKOUT_S = 1.0, 5.0


@dataclass(frozen=True, kw_only=True)
class _Load:
    title: str
    per_second: float
    size: int
    """The bytes of a GET's response, of a POST's request, or of each gRPC message."""
    method: str = "GET"
    service: str = REMOTE
    service_time_s: float = 0.0
    loss: float = 0.0
    blackout_s: float = 0.0
    seconds: float = 0.0
    """A fixed duration, which replaces `--seconds`."""
    warm_up_s: float = _WARM_UP_S
    background: _Load | None = None


def _blackout(seconds: float) -> _Load:
    return _Load(
        title=f"20 POSTs/s of 1 s each, no packets for {seconds:g} s",
        per_second=20,
        size=1000,
        method="POST",
        service_time_s=1.0,
        blackout_s=seconds,
        seconds=_BEFORE_BLACKOUT_S + seconds + _AFTER_BLACKOUT_S,
    )


# The failover needs unused connections, so it runs first. Loss shrinks TCP's windows, so it runs late.
_LOADS = {
    "failover": _Load(
        title="first 3 s of a failover, 200/s of 20 kB",
        per_second=200,
        size=20_000,
        service=STANDBY,
        seconds=3.0,
        warm_up_s=0.0,
    ),
    "1kb": _Load(title="200/s of 1 kB", per_second=200, size=1000),
    "20kb": _Load(title="200/s of 20 kB", per_second=200, size=20_000),
    "100kb": _Load(title="40/s of 100 kB", per_second=40, size=100_000),
    "upload": _Load(title="40 uploads/s of 100 kB", per_second=40, size=100_000, method="POST"),
    "grpc": _Load(title="200 unary gRPC calls/s of 1 kB", per_second=200, size=1000, service=GRPC),
    "beside": _Load(
        title="50/s of 1 kB, beside 2 downloads/s of 2 MB",
        per_second=50,
        size=1000,
        background=_Load(title="downloads", per_second=2, size=2_000_000, service=DOWNLOADS),
    ),
    "loss": _Load(title="50/s of 20 kB, 0.5 % loss each way", per_second=50, size=20_000, loss=0.005),
    "loss_100kb": _Load(title="15/s of 100 kB, 0.5 % loss each way", per_second=15, size=100_000, loss=0.005),
    "blackout_2s": _blackout(2.0),
    "blackout_5s": _blackout(5.0),
}


@dataclass
class _Result:
    latencies_s: list[float] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)

    def percentile_s(self, percent: int) -> float:
        return sorted(self.latencies_s)[math.ceil(len(self.latencies_s) * percent / 100) - 1]

    @property
    def mean_s(self) -> float:
        return statistics.fmean(self.latencies_s)

    def __str__(self) -> str:
        times = ", ".join(f"p{percent} {self.percentile_s(percent) * 1000:5.0f}" for percent in (50, 90, 99))
        causes = "".join(f"; {count} x {error}" for error, count in self.errors.most_common(3))
        times += f", mean {self.mean_s * 1000:5.0f}"
        return f"{times} ms; {self.errors.total()} of {len(self.latencies_s)} failed{causes}"


_Send = Callable[[], Awaitable[str]]
"""Sends one request, and returns its error or an empty string."""


async def _client(stack: AsyncExitStack, entry: Entry, load: _Load) -> _Send:
    host, body = f"{load.service}.shop.global", bytes(load.size)
    if load.service == GRPC:
        channel = grpc.aio.insecure_channel(entry.grpc, [("grpc.default_authority", host)])
        echo = (await stack.enter_async_context(channel)).unary_unary(GRPC_METHOD)

        async def call() -> str:
            try:
                return "" if await echo(body, timeout=_TIMEOUT_S) == body else "wrong message"
            except grpc.aio.AioRpcError as error:
                return error.code().name

        return call
    timeout, connector = aiohttp.ClientTimeout(total=_TIMEOUT_S), aiohttp.TCPConnector(limit=0)
    session = await stack.enter_async_context(aiohttp.ClientSession(connector=connector, timeout=timeout))
    path, data, expected = (
        (load.size, None, body) if load.method == "GET" else (load.service_time_s, body, b"")
    )

    async def request() -> str:
        url = f"http://{entry.http}/{path}"
        try:
            async with session.request(load.method, url, data=data, headers={"host": host}) as response:
                content = await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            return type(error).__name__
        return "" if (response.status, content) == (200, expected) else f"{response.status} {content[:60]!r}"

    return request


def _arrivals(per_second: float, seconds: float) -> Iterator[float]:
    generator, offset_s = random.Random(per_second), 0.0
    while (offset_s := offset_s + generator.expovariate(per_second)) < seconds:
        yield offset_s


async def _offer(send: _Send, load: _Load) -> _Result:
    """Send a Poisson load, and return the results of the requests after its warm-up."""
    result, start_s = _Result(), time.monotonic()

    async def measure(offset_s: float) -> None:
        error = await send()
        if offset_s >= load.warm_up_s:
            result.latencies_s.append(math.inf if error else time.monotonic() - start_s - offset_s)
            result.errors.update([error] if error else [])

    async with asyncio.TaskGroup() as group:
        for offset_s in _arrivals(load.per_second, load.warm_up_s + load.seconds):
            await asyncio.sleep(start_s + offset_s - time.monotonic())
            group.create_task(measure(offset_s))
    return result


async def _black_out(lab: DistanceLab, load: _Load) -> None:
    await asyncio.sleep(load.warm_up_s + _BEFORE_BLACKOUT_S)
    await lab.long_link.black_out(load.blackout_s)


async def _run_load(lab: DistanceLab, pair: str, load: _Load) -> _Result:
    async with AsyncExitStack() as stack:
        send = await _client(stack, lab.entries[pair], load)

        async def succeeds() -> bool:
            return not await send()

        if pair == GTM and load.service == STANDBY:
            await lab.fail_standby_service_in_eu()
        if load.warm_up_s:
            await until_answered(succeeds)  # The previous row may have ended with a blackout.
        await lab.long_link.set_loss(load.loss)
        stack.push_async_callback(lab.long_link.set_loss, 0.0)
        async with asyncio.TaskGroup() as group:
            if load.blackout_s:
                group.create_task(_black_out(lab, load))
            if load.background:
                other = replace(load.background, seconds=load.seconds)
                background = group.create_task(_offer(await _client(stack, lab.entries[pair], other), other))
            result = await _offer(send, load)
    print(f"  {pair:10}{result}", flush=True)
    if load.background:
        print(f"  {'':10}{background.result()} ({load.background.title})", flush=True)
    return result


def _ratios(row: str, results: Mapping[str, _Result]) -> dict[str, float]:
    """Return gtm's failures, and its percentiles divided by those of the HTTP/1.1 pair."""
    if GTM not in results:
        return {}
    figures = {f"distance_{row}_failed": float(results[GTM].errors.total())}
    if HTTP1 in results and not _LOADS[row].blackout_s:
        p50, p99 = (results[GTM].percentile_s(p) / results[HTTP1].percentile_s(p) for p in (50, 99))
        print(f"  gtm / http1: p50 {p50:.2f}, p99 {p99:.2f}")
        figures |= {f"distance_{row}_p50": p50, f"distance_{row}_p99": p99}
        for pair in results.keys() & {HTTP1, HTTP1_BBR}:
            figures[f"distance_{row}_mean_{pair}"] = mean = results[GTM].mean_s / results[pair].mean_s
            print(f"  gtm / {pair}: mean {mean:.2f}")
    return figures


async def _measure(directory: Path, options: argparse.Namespace) -> dict[str, float]:
    started_s, figures = time.monotonic(), {}

    def report(text: str) -> None:
        print(f"{time.monotonic() - started_s:5.1f} s  {text}", file=sys.stderr)

    wanted_pairs = [*options.pairs, *([HTTP1_BBR] if options.bbr else [])]
    lab = DistanceLab(directory / "lab", report, bbr=options.bbr)
    lab.round_trip_s = options.round_trip
    async with lab:
        report("the lab is ready")
        if options.megabits:
            limit_bandwidth(options.megabits)
        for row, load in _LOADS.items():
            if row not in options.rows:
                continue
            print(f"{row}: {load.title}")
            service = options.service if load.service == REMOTE else load.service
            chosen = replace(load, service=service, seconds=load.seconds or options.seconds)
            pairs = [pair for pair in wanted_pairs if service != GRPC or lab.entries[pair].grpc]
            figures |= _ratios(row, {pair: await _run_load(lab, pair, chosen) for pair in pairs})
        assert not lab.processes.unexpected_exits
    return figures


def _names_from(known: Sequence[str]) -> dict:
    """Return the argparse settings of a comma-separated list."""

    def names(text: str) -> list[str]:
        if not set(text.split(",")) <= set(known):
            raise argparse.ArgumentTypeError(f"choose from {','.join(known)}")
        return text.split(",")

    return {"type": names, "default": list(known), "help": f"default: {','.join(known)}"}


def _run(arguments: Sequence[str] | None) -> dict[str, float]:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rows", **_names_from(list(_LOADS)))
    parser.add_argument("--pairs", **_names_from([GTM, HTTP2, HTTP1]))
    parser.add_argument("--seconds", type=float, default=20.0, help="for each row and pair, after a warm-up")
    parser.add_argument("--round-trip", type=parse_duration, default="160ms")
    parser.add_argument("--congestion-control", default="cubic", help="of all pairs, without --bbr")
    parser.add_argument("--bbr", action="store_true", help="give gtm that setting, and add a pair with BBR")
    parser.add_argument("--megabits", type=float, default=0, help="the link's bandwidth; default: no limit")
    parser.add_argument(
        "--service",
        choices=[REMOTE, STANDBY],
        default=REMOTE,
        help=f"{REMOTE} runs only in us; {STANDBY} has failed over from eu to us",
    )
    options = parser.parse_args(arguments)
    configure_logging("error")
    algorithm = "" if options.bbr else options.congestion_control
    with network_with(algorithm), tempfile.TemporaryDirectory() as directory:
        return asyncio.run(_measure(Path(directory), options))


def ratios() -> dict[str, float]:
    """Each run needs a new process, because gRPC's threads stay in the network in which they started."""
    runs = {
        "distance": "",
        "bbr": "--bbr --rows loss,loss_100kb --pairs gtm,http1",
        "narrow": "--megabits 100 --rows failover,1kb,20kb,100kb,loss --pairs gtm,http1",
    }
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as processes:
        return {
            key.replace("distance", prefix): figure
            for prefix, arguments in runs.items()
            for key, figure in processes.submit(_run, arguments.split()).result().items()
        }


if __name__ == "__main__":
    _run(None)
