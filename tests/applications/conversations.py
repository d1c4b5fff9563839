# SPDX-License-Identifier: Apache-2.0
"""Runs conversations on one path, and prints the results as JSON.

Each path has a process, because gRPC's threads stay in the network namespace in which they started.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from subprocess import SubprocessError

from tests.applications.clients import Client
from tests.applications.paths import PATHS

_WAITING = ("long_poll", "event_stream")
_HTTP = ("nginx", "django", "node", "git", "grpc", "chosen_requests", "generated_requests", "idle_connection")
_TCP = ("postgres", "redis", "source_address")
_MORE_POLLS = 45
"""Enough waiting requests to raise an incident if they count as failures."""


def conversations_on(path):
    return (*_WAITING, *_HTTP, *(_TCP if path.carries_tcp else ()))


def _keep_polling(client, pool, first_poll):
    """Start a poll every second. All of them end with the first one.

    A single burst would leave the agent's signal window before it could look like a hang.
    """
    for elapsed_s in range(_MORE_POLLS):
        pool.submit(client.curl, "polls", f"/poll?{1000 * (60 - elapsed_s)}")
        wait([first_poll], timeout=1)


def main(path_name, directory, ca_file):
    path = PATHS[path_name]
    client = Client(path, Path(directory), Path(ca_file))

    def converse(name):
        try:
            return getattr(client, name)()
        except (OSError, SubprocessError, ValueError) as error:
            return {"error": repr(error)}

    with ThreadPoolExecutor(_MORE_POLLS + len(_WAITING) + 1) as pool:
        waiting = {name: pool.submit(converse, name) for name in _WAITING}
        if path.name == "gateway":
            pool.submit(_keep_polling, client, pool, waiting["long_poll"])
        results = {name: converse(name) for name in conversations_on(path) if name not in waiting}
        results |= {name: future.result() for name, future in waiting.items()}
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
