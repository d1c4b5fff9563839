# SPDX-License-Identifier: Apache-2.0
"""Starts the servers in the current network namespace."""

import sys
from contextlib import asynccontextmanager
from pathlib import Path
from subprocess import run

from gtm.lab.process import ProcessSpec
from tests.applications.paths import PATHS, PORTS
from tests.support.envoy import write_file
from tests.support.postgres import running_postgres

_PROGRAMS = Path(__file__).parent / "programs"


def _nginx_config(directory, address):
    """The front end calls the next service on the path that the URL names. `/PATH/nginx/` is a loop."""
    lines = [f"daemon off; user root; pid {directory}/nginx.pid; events {{}}", "http { access_log off;"]
    lines += [
        f"{kind}_temp_path {directory};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    ]
    lines.append(f"server {{ listen {address}:{PORTS['nginx']};")
    for path in PATHS.values():
        for service, target in (("django", "/"), ("nginx", "")):
            host, port = path.address(service)
            lines += [
                f"location /{path.name}/{service}/ {{",
                f"proxy_pass {'https' if path.is_public else 'http'}://{host}:{port}{target};",
                f"proxy_set_header Host {path.host(service)}; }}",
            ]
    return "\n".join([*lines, "} }"])


def _write_files(directory, address):
    write_file(directory / "nginx.conf", _nginx_config(directory, address))
    for name in PATHS:
        run(["git", "init", "--quiet", "--bare", directory / f"{name}.git"], check=True)


@asynccontextmanager
async def running_servers(processes, directory, address):
    """The lab's table of `processes` stops all servers but PostgreSQL."""
    _write_files(directory, address)
    node_ports = [PORTS[service] for service in ("node", "polls", "idle", "git")]
    commands = {
        "nginx": ["nginx", "-e", "stderr", "-c", directory / "nginx.conf"],
        "django": ["gunicorn", "--chdir", _PROGRAMS, "--bind", f"{address}:{PORTS['django']}", "django_site"],
        "node": ["node", _PROGRAMS / "server.js", address, *node_ports],
        "echo": [sys.executable, "-m", "tests.applications.programs.echo", address],
        "redis": ["redis-server", "--bind", address, "--protected-mode", "no", "--dir", directory],
    }
    environment = {
        "ALLOWED_HOSTS": " ".join(path.host("django") for path in PATHS.values()),
        "GIT_PROJECT_ROOT": str(directory),
        "PYTHONPATH": str(_PROGRAMS.parents[2]),
    }
    for program, command in commands.items():
        spec = ProcessSpec(
            name=f"{program}-{directory.name}",
            site="eu",
            role="backend",
            command=list(map(str, command)),
            log=directory / f"{program}.log",
            environment=environment,
        )
        await processes.start(spec)
    async with running_postgres(address, PORTS["postgres"]):
        yield
