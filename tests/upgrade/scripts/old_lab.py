# SPDX-License-Identifier: Apache-2.0
"""Starts the lab of the previous release and restarts its processes on request.

The release writes the settings, identities, etcd roles and Envoy bootstraps. The arguments are the lab's
directory, the DNSSEC keys, further settings for the managers as JSON, and Envoy's drain time in seconds (0
keeps the lab's).

The first output line describes the lab. Each input line is `[name, null]` to stop a process, or
`[name, environment]` to start it again. Each response lists the PIDs by name, including workers. The end of
the input ends the lab.
"""

import asyncio
import json
import re
import sys
from dataclasses import asdict, replace
from pathlib import Path

import structlog
import yaml

from gtm.identity.ca.authority import Authority
from gtm.lab import lab as lab_module
from gtm.lab import process

CENTURY_S = 100 * 365 * 86400
write_lab = lab_module.write_lab


def write_patient_lab(paths, topology, **options):
    """Relax the demo's short timeouts, so that a busy machine does not look like a failed cluster."""
    write_lab(paths, topology, **options)
    for path in (paths.root / "config").glob("*.yaml"):
        settings = yaml.safe_load(path.read_text())
        for service in settings.get("services", ()):
            service["probe"] |= {"interval": "3s", "timeout": "2900ms", "rise": 1, "fall": 10}
        if "etcd" in settings:
            settings["etcd"]["request_timeout"] = "15s"
            probe = {"interval": "2s", "timeout": "1900ms", "rise": 1, "fall": 10}
            settings["witness"] = {"probe": probe, "lease": "30s", "heartbeat": "2s"}
        if "dns" in settings:
            settings["dns"]["dnssec"] = {"keys": sys.argv[2]}
        if path.stem.startswith("manager-"):
            settings |= json.loads(sys.argv[3])
        path.write_text(yaml.safe_dump(settings))


class Lab(lab_module.Lab):
    ready_timeout_s = 300.0

    async def start_load(self):
        """The test sends its own load."""

    def set_drain_time(self, seconds):
        start = self.processes.start

        async def start_with_drain_time(spec):
            command = list(spec.command)
            if "--drain-time-s" in command:
                command[command.index("--drain-time-s") + 1] = str(seconds)
            await start(replace(spec, command=command))

        self.processes.start = start_with_drain_time

    def pids(self):
        return {name: process.lab_process_pids(self._token, name) for name in self.processes.specs}


def with_short_names(fields):
    """Also name the topology's fields without their suffixes, such as `egress` for `egress_port`."""
    return {re.sub("_(address|port|members)$", "", name): value for name, value in fields} | dict(fields)


def respond(value):
    sys.stdout.write(json.dumps(value, default=str) + "\n")
    sys.stdout.flush()


async def main():
    lab = Lab(Path(sys.argv[1]), lambda _: None)
    if drain_time_s := int(sys.argv[4]):
        lab.set_drain_time(drain_time_s)
    async with lab:
        respond(
            {
                "topology": asdict(lab.topology, dict_factory=with_short_names),
                "data": lab.paths.data_dir,
                "pids": lab.pids(),
            }
        )
        while line := await asyncio.to_thread(sys.stdin.readline):
            name, environment = json.loads(line)
            if name and environment:
                await lab.processes.start(replace(lab.processes.specs[name], environment=environment))
            elif name:
                await lab.processes.stop(name)
            respond(lab.pids())


if __name__ == "__main__":
    # The fixtures contain these CAs, and must not expire.
    Authority.create.__func__.__kwdefaults__ |= {
        "root_lifetime_s": CENTURY_S,
        "intermediate_lifetime_s": CENTURY_S,
    }
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    lab_module.write_lab = write_patient_lab
    process.STOP_GRACE_S = 60.0
    asyncio.run(main())
