# SPDX-License-Identifier: Apache-2.0
"""Runs a release's lab with gtm's default timers and without load, in the directory given as the argument.

The only output line lists the PIDs by name, including workers. The end of the input ends the lab.
"""

import asyncio
import json
import sys
from pathlib import Path

import structlog
import yaml

from gtm.lab import lab as lab_module
from gtm.lab import process

write_lab = lab_module.write_lab


def write_lab_with_default_timers(directory, topology, **options):
    write_lab(directory, topology, **options)
    for path in (directory.root / "config").glob("*.yaml"):
        settings = yaml.safe_load(path.read_text())
        settings.pop("witness", None)
        for service in settings.get("services", ()):
            service["probe"] = {"http": "/healthz", "rise": 1}
        path.write_text(yaml.safe_dump(settings))


class IdleLab(lab_module.Lab):
    async def start_load(self):
        """Send no requests."""

    def pids(self):
        return {name: process.lab_process_pids(self._token, name) for name in self.processes.specs}


async def main():
    async with IdleLab(Path(sys.argv[1]), lambda _: None) as lab:
        sys.stdout.write(json.dumps(lab.pids()) + "\n")
        sys.stdout.flush()
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    lab_module.write_lab = write_lab_with_default_timers
    asyncio.run(main())
