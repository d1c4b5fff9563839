# SPDX-License-Identifier: Apache-2.0
"""A real SPIRE server and agent. `.ci/setup spire` builds both."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.envoy import write_file
from tests.support.ports import free_port
from tests.support.waiting import until_answered

DOMAIN = "partner.test"
ENDPOINT_ID = f"spiffe://{DOMAIN}/spire/server"
_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gtm"


def find_spire(tool: str = "spire-server") -> str | None:
    """Find the program on the PATH or in the cache. Returns None if it is not built."""
    built = sorted(_CACHE.glob(f"spire-*/{tool}"))
    return shutil.which(tool) or (str(built[-1]) if built else None)


@dataclass(frozen=True, kw_only=True)
class Spire:
    """A running server. Agents connect to `port`, and `endpoint` is the port of its bundle endpoint."""

    program: str
    socket: Path
    trust_domain: str
    port: int
    endpoint: int

    @property
    def url(self) -> str:
        """Its bundle endpoint."""
        return f"https://localhost:{self.endpoint}"

    async def __call__(self, *arguments: str) -> tuple[int, str]:
        """Run a spire-server command, and return its exit code and output."""
        return await _run(self.program, *arguments, "-socketPath", str(self.socket))

    async def register(self, path: str, *arguments: str) -> None:
        """Register an identity for this user's processes. The agents of `running_agent` issue it."""
        entry = ("-parentID", self._node, "-selector", f"unix:uid:{os.getuid()}")
        code, output = await self("entry", "create", *entry, "-spiffeID", self._id(path), *arguments)
        assert code == 0, output

    @property
    def _node(self) -> str:
        return self._id("/node")

    def _id(self, path: str) -> str:
        return f"spiffe://{self.trust_domain}{path}"


async def _run(*command: str) -> tuple[int, str]:
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    out, _ = await process.communicate()
    return process.returncode or 0, out.decode()


@asynccontextmanager
async def running_spire(
    directory: Path, trust_domain: str, settings: str = "", environment: Mapping[str, str] | None = None
) -> AsyncIterator[Spire]:
    """Run a server. `settings` go into its server section. In them, `PORT` is the bundle endpoint's port."""
    program = find_spire()
    assert program is not None
    spire = Spire(
        program=program,
        socket=directory / "api.sock",
        trust_domain=trust_domain,
        port=free_port(),
        endpoint=free_port(),
    )
    config = write_file(directory / "server.conf", _server_settings(directory, spire, settings))
    command = (program, "run", "-config", str(config))
    async with _running(directory / "server.log", command, lambda: spire("healthcheck"), environment or {}):
        yield spire


@asynccontextmanager
async def running_agent(spire: Spire, directory: Path) -> AsyncIterator[Path]:
    """Run an agent that joins the server with a token, and yield its Workload API socket."""
    program = find_spire("spire-agent")
    assert program is not None
    code, bundle = await spire("bundle", "show")
    assert code == 0, bundle
    write_file(directory / "bundle.pem", bundle)
    code, token = await spire("token", "generate", "-spiffeID", spire._node)
    assert code == 0, token
    socket = directory / "agent.sock"
    config = write_file(directory / "agent.conf", _agent_settings(directory, spire, socket))
    command = (program, "run", "-config", str(config), "-joinToken", token.split()[1])
    health_command = (program, "healthcheck", "-socketPath", str(socket))
    async with _running(directory / "agent.log", command, lambda: _run(*health_command), {}):
        yield socket


@asynccontextmanager
async def _running(
    log: Path,
    command: tuple[str, ...],
    health: Callable[[], Awaitable[tuple[int, str]]],
    environment: Mapping[str, str],
) -> AsyncIterator[None]:
    with log.open("wb") as file:
        process = await asyncio.create_subprocess_exec(
            *command, stdout=file, stderr=file, env={"PATH": os.environ["PATH"], **environment}
        )

    async def healthy() -> bool:
        assert process.returncode is None, log_tail()
        return (await health())[0] == 0

    def log_tail() -> str:
        return log.read_text()[-2000:]

    try:
        await until_answered(healthy, 60.0)
        yield
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()


def _server_settings(directory: Path, spire: Spire, settings: str) -> str:
    return f"""
server {{
  bind_address = "127.0.0.1"
  bind_port = "{spire.port}"
  socket_path = "{spire.socket}"
  trust_domain = "{spire.trust_domain}"
  data_dir = "{directory}"
  log_level = "INFO"
  {settings.replace("PORT", str(spire.endpoint))}
}}
plugins {{
  DataStore "sql" {{
    plugin_data {{
      database_type = "sqlite3"
      connection_string = "{directory}/data.sqlite3"
    }}
  }}
  KeyManager "memory" {{ plugin_data {{}} }}
  NodeAttestor "join_token" {{ plugin_data {{}} }}
}}
"""


def _agent_settings(directory: Path, spire: Spire, socket: Path) -> str:
    return f"""
agent {{
  data_dir = "{directory}"
  log_level = "INFO"
  server_address = "127.0.0.1"
  server_port = "{spire.port}"
  socket_path = "{socket}"
  trust_domain = "{spire.trust_domain}"
  trust_bundle_path = "{directory}/bundle.pem"
}}
plugins {{
  KeyManager "memory" {{ plugin_data {{}} }}
  NodeAttestor "join_token" {{ plugin_data {{}} }}
  WorkloadAttestor "unix" {{ plugin_data {{}} }}
}}
"""
