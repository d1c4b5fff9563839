# SPDX-License-Identifier: Apache-2.0
"""Lets commands find a running `gtm up` and get its API token.

Each instance listens on an abstract Unix socket, which needs no writable directory and ends with the process.
The kernel identifies both ends, and only the instance's own user and root get a response. As with the lab, a
command sees only the instances that share its temporary directory (TMPDIR).
"""

import asyncio
import os
import secrets
import socket
import struct
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from gtm.model.errors import ConfigError
from gtm.model.ids import HostPortText

_PREFIX = "gtm-up/"
_PROCESS_PREFIX = "gtm-up-process/"
_TIMEOUT_S = 30.0
_MAX_BYTES = 64 * 1024
_LOGIN_USERS = range(1000, 60_001)
"""The user IDs of people (UID_MIN to UID_MAX in login.defs). Services run as the others."""


class StandaloneInstance(msgspec.Struct, frozen=True, kw_only=True):
    """A running `gtm up`. Paths are absolute, and addresses are ready to connect to."""

    file: str
    """The path of the resource file that the instance serves."""
    state_dir: str
    api: HostPortText
    """The `host:port` of the HTTP API."""
    dns: tuple[HostPortText, ...]
    """The `host:port` of each DNS listener."""
    token: str
    """The token that authenticates API requests."""


async def serve_instance_discovery(instance: StandaloneInstance) -> asyncio.Server:
    """Describe `instance` to commands until the returned server is closed."""

    def respond(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if _peer_uid(writer.get_extra_info("socket")) in (0, os.geteuid()):
            writer.write(msgspec.json.encode(instance))
        writer.close()

    listener = socket.socket(socket.AF_UNIX)
    listener.bind(f"\0{_socket_name_prefix()}{secrets.token_hex(8)}")
    return await asyncio.start_unix_server(respond, sock=listener)


@contextmanager
def announce_process(state_dir: Path) -> Iterator[None]:
    """Let `has_process` find this process, also before it can describe its instance."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"\0{_process_name_prefix(state_dir)}{secrets.token_hex(8)}")
        listener.listen(socket.SOMAXCONN)
        yield


def has_process(state_dir: Path | None) -> bool:
    """Return whether a process of `gtm up` exists, for this state directory or for any."""
    for name in _socket_names(_process_name_prefix(state_dir)):
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.setblocking(False)
            connection.connect(f"\0{name}")
            if _is_own_or_service(_peer_uid(connection)):
                return True
    return False


def instance_at(state_dir: Path) -> StandaloneInstance | None:
    try:
        owner = state_dir.stat().st_uid
        resolved_path = str(state_dir.resolve())
    except OSError:
        return None
    instances = _instances(_PREFIX, lambda user: user in (owner, os.geteuid()))
    return next((instance for instance in instances if instance.state_dir == resolved_path), None)


def running_instances() -> list[StandaloneInstance]:
    """Return this user's instances. Root also gets those of system services, but not those of people."""
    instances = _instances(_socket_name_prefix(), _is_own_or_service)
    # At the end of a handover, both processes respond for a moment.
    return list({(instance.state_dir, instance.token): instance for instance in instances}.values())


def instances_in_current_dir(instances: Sequence[StandaloneInstance]) -> list[StandaloneInstance]:
    """Return the instances whose file or state directory is in the current directory."""
    with suppress(FileNotFoundError):
        current_dir = Path.cwd()
        return [
            instance
            for instance in instances
            if current_dir
            in (Path(instance.file).parent, Path(instance.state_dir).parent, Path(instance.state_dir))
        ]
    return []


def single_instance(instances: Sequence[StandaloneInstance]) -> StandaloneInstance | None:
    """Return the one instance, or None. Raises ConfigError for several: a guess could drain the wrong one."""
    if len(instances) > 1:
        choices = sorted(
            f"  GTM_STATE_DIR={instance.state_dir}  (DNS on {instance.dns[0]})" for instance in instances
        )
        raise ConfigError(["several instances of `gtm up` are running; choose one with:", *choices])
    return instances[0] if instances else None


def _is_own_or_service(user: int) -> bool:
    own_uid = os.geteuid()
    return user == own_uid or (own_uid == 0 and user not in _LOGIN_USERS)


def _socket_name_prefix(kind: str = _PREFIX) -> str:
    return f"{kind}{zlib.crc32(os.environb.get(b'TMPDIR', b'').rstrip(b'/') or b'/tmp'):08x}/"


def _process_name_prefix(state_dir: Path | None) -> str:
    directory = f"{zlib.crc32(os.fsencode(os.path.realpath(state_dir))):08x}/" if state_dir else ""
    return _socket_name_prefix(_PROCESS_PREFIX) + directory


def _socket_names(prefix: str) -> list[str]:
    try:
        lines = Path("/proc/net/unix").read_text(errors="replace").splitlines()
    except OSError:
        return []
    names = {line.rpartition(" @")[2] for line in lines}
    return sorted(name for name in names if name.startswith(prefix))


def _instances(
    socket_name_prefix: str, is_trusted_user: Callable[[int], bool]
) -> Iterator[StandaloneInstance]:
    for name in _socket_names(socket_name_prefix):
        with suppress(OSError, msgspec.DecodeError), socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_TIMEOUT_S)
            connection.connect(f"\0{name}")
            if is_trusted_user(_peer_uid(connection)):
                with connection.makefile("rb") as response:
                    yield msgspec.json.decode(response.read(_MAX_BYTES), type=StandaloneInstance)


def _peer_uid(connection: socket.socket) -> int:
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("iII"))
    return int(struct.unpack("iII", credentials)[1])
