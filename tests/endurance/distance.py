# SPDX-License-Identifier: Apache-2.0
"""Checks that a healthy fleet of three distant sites stays quiet, with the production timings.

    python -m tests.endurance.distance [--minutes 10] [--round-trip 160ms] [--loss 0.5%]

It needs root. Every site calls a service in another site, and clients send HTTPS requests and DNS queries.
Callers in the sites do not retry. The exit code is 1 if a request fails, traffic moves, an incident opens
or a process exits.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from gtm.api.client import ApiClient
from gtm.lab.load import LoadConfig, LoggedRequest
from gtm.lab.topology import ManagerLayout
from gtm.model.errors import GtmError
from gtm.model.syntax.quantity import parse_duration
from gtm.runtime.telemetry.log import configure_logging
from tests.support.long_link import DefaultSettingsLab, edited_yaml, network_with

_PRODUCTION_ETCD_FLAGS = ("--heartbeat-interval=250", "--election-timeout=2500")
"""As in the Helm chart and the systemd units. They follow the lab's flags, and so replace them."""
_PER_SECOND = 5.0
_POLL_S = 0.5
_TIMEOUT_S = 15.0
_CALLED_SITE = {"eu": "us", "us": "ap", "ap": "eu"}


class _ProductionLab(DefaultSettingsLab):
    """The lab's shop with default timings, and one more service in each site that runs nowhere else."""

    ready_timeout_s = 900.0
    """A cluster that starts late ramps up at the default pace."""

    def write_files(self) -> None:
        super().write_files()
        with edited_yaml(self.paths.documents) as documents:
            services = [document for document in documents if document["kind"] == "GlobalService"]
            for service in services:
                del service["spec"]["routing"]["ramp"], service["spec"]["dns"]
            spec = {"ports": services[0]["spec"]["ports"]}
            for site in _CALLED_SITE:
                documents.append(
                    services[0] | {"metadata": {"namespace": "shop", "name": site}, "spec": spec}
                )
        for site in _CALLED_SITE:
            with edited_yaml(self.paths.services(site)) as (exports,):
                exports["services"].append(exports["services"][0] | {"name": site})
                for service in exports["services"]:
                    service["probe"] = {"http": service["probe"]["http"]}
        self._write_light_load()

    def _write_light_load(self) -> None:
        load = msgspec.json.decode(self.paths.load_config.read_bytes(), type=LoadConfig)
        callers = tuple(
            replace(
                caller,
                authorities=(f"{_CALLED_SITE[caller.source]}.shop.global", "checkout.shop.global"),
                per_second=2 * _PER_SECOND,
                timeout_s=_TIMEOUT_S,
            )
            for caller in load.callers
        )
        clients = tuple(replace(client, per_second=_PER_SECOND / 2) for client in load.clients)
        load = replace(load, callers=callers, clients=clients, dns_per_second=2 * _PER_SECOND)
        self.paths.load_config.write_bytes(msgspec.json.encode(load))

    async def _launch(self, process_name: str, site: str, role: str, command: Sequence[str], *rest, **named):
        flags = _PRODUCTION_ETCD_FLAGS if role == "etcd" else ()
        await super()._launch(process_name, site, role, [*command, *flags], *rest, **named)


def _traffic(plan: dict) -> dict[str, object]:
    """Return the weights of every route, and the gateways in rotation."""
    traffic: dict[str, object] = {}
    for name, service in plan["services"].items():
        for route in service["routes"]:
            weights = {target["cluster"]: target["weight"] for target in route["targets"]}
            traffic[f"{name} from {route['source']}"] = weights
        for cluster, row in service["clusters"].items():
            traffic[f"{name} in {cluster}"] = [row.get("ingress_gateways"), row.get("public_gateways")]
    return traffic


async def _watch(lab: _ProductionLab, manager: ManagerLayout, seconds: float) -> list[str]:
    """Poll a manager, and return each change of its plan's traffic and each incident."""
    started_s, problems = time.monotonic(), {}

    def note(problem: str) -> None:
        if problem not in problems:
            problems[problem] = f"{time.monotonic() - started_s:.0f} s, {manager.name}: {problem}"
            print(problems[problem], flush=True)

    async with ApiClient([manager.api_address], lab.paths.operator) as api:
        expected = _traffic(await api.get("plan"))
        while time.monotonic() < started_s + seconds:
            try:
                traffic, status = _traffic(await api.get("plan")), await api.get("status")
            except GtmError as error:
                note(f"no response: {error}")
            else:
                for name in traffic.keys() | expected.keys():
                    if traffic.get(name) != expected.get(name):
                        note(f"{name} moved from {expected.get(name)} to {traffic.get(name)}")
                for incident in status["incidents"]:
                    note(f"incident {incident['id']}")
            await asyncio.sleep(_POLL_S)
    return list(problems.values())


def _request_problems(requests: Sequence[LoggedRequest]) -> list[str]:
    """Print the latency of each kind of request, and return the failures."""
    problems = []
    for kind in ("egress", "public", "dns"):
        times_ms = sorted(request.took_ms for request in requests if request.kind == kind)
        if not times_ms:
            problems.append(f"no {kind} request was sent")
            continue
        p50, p99 = times_ms[len(times_ms) // 2], times_ms[len(times_ms) * 99 // 100]
        print(
            f"{kind}: {len(times_ms)} requests; p50 {p50:.0f}, p99 {p99:.0f}, slowest {times_ms[-1]:.0f} ms"
        )
    failures = Counter(
        f"{request.kind} requests from {request.source} to {request.target} failed: {request.error}"
        for request in requests
        if not request.ok
    )
    return problems + [f"{count} {failure}" for failure, count in failures.most_common()]


async def _run(directory: Path, options: argparse.Namespace) -> list[str]:
    lab = _ProductionLab(directory / "lab", lambda text: print(text, file=sys.stderr))
    lab.round_trip_s = options.round_trip
    async with lab:
        await lab.long_link.set_loss(options.loss)
        print(f"watching the fleet for {options.minutes:g} minutes", file=sys.stderr)
        seconds = options.minutes * 60
        watched = await asyncio.gather(*(_watch(lab, manager, seconds) for manager in lab.topology.managers))
        await asyncio.sleep(_TIMEOUT_S)  # A request is recorded when it ends.
        await lab.processes.stop("load")
        lines = lab.paths.request_log.read_bytes()
        problems = _request_problems(msgspec.json.Decoder(LoggedRequest).decode_lines(lines))
        problems += [problem for found in watched for problem in found]
        problems += [process_exit.summary for process_exit in lab.processes.unexpected_exits]
        if problems:
            print(f"The lab's logs are kept in {await lab.keep_logs()}")
    return problems


def _percentage(text: str) -> float:
    if not text.endswith("%") or not 0 <= float(text[:-1]) <= 100:
        raise argparse.ArgumentTypeError("must be a percentage, such as 0.5%")
    return float(text[:-1]) / 100


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--round-trip", type=parse_duration, default="160ms")
    parser.add_argument("--loss", type=_percentage, default=0.0, help="in each direction, after the start")
    options = parser.parse_args()
    configure_logging("error")
    with network_with("cubic"), tempfile.TemporaryDirectory() as directory:
        problems = asyncio.run(_run(Path(directory), options))
    print("\n".join(["FAILED", *problems]) if problems else "The fleet stayed quiet.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
