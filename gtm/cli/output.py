# SPDX-License-Identifier: Apache-2.0
"""Shared options, output as a table, JSON or YAML, and the mapping from errors to exit codes."""

import asyncio
import os
import sys
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from functools import partial, wraps
from inspect import signature
from pathlib import Path
from typing import Annotated, Any, Concatenate, NoReturn

import msgspec
import typer
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderResult
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from gtm.cli.terminal import TextConsole, escape_styled, write_rendered
from gtm.lab.context import default_lab_dir, read_context
from gtm.model.errors import ConfigError, GtmError, GuardRefused, StoreUnavailable
from gtm.model.syntax.printable import escape_controls, escape_line
from gtm.settings.address import DialAddress
from gtm.site.layout import Layout
from gtm.standalone.discovery import (
    StandaloneInstance,
    has_process,
    instance_at,
    instances_in_current_dir,
    running_instances,
    single_instance,
)
from gtm.standalone.orphans import describe_orphaned_workers
lazy from gtm.api.client import ApiClient, ApiUnreachable
lazy from gtm.installer.connection import FleetClient
lazy from gtm.installer.saved_fleet import load_saved_fleet, saved_fleet_path
lazy from gtm.manager.break_glass import BreakGlassClient
lazy from gtm.model.syntax.quantity import parse_duration
lazy from gtm.settings.yaml_writer import dump_yaml
lazy from gtm.site import access as site_access

EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_REFUSED = 3
EXIT_UNREACHABLE = 6
EXIT_INTERRUPTED = 130
_ApiCommand = Callable[Concatenate["ApiAccess", ...], Coroutine[object, object, None]]
NARROW_COLUMNS = 60
"""Below this width, table cells would wrap in the middle of words."""
_LONG_TABLE_ROWS = 100
_UNWRAPPED_WIDTH = 10_000
"""The line width for pipes and files, whose readers need whole lines."""


class Output(StrEnum):
    TABLE = "table"
    JSON = "json"
    YAML = "yaml"


OutputOption = Annotated[
    Output, typer.Option("--output", "-o", envvar="GTM_OUTPUT", help="The output format.")
]
ApiAddressesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--api",
        envvar="GTM_API",
        metavar="HOST:PORT",
        help=(
            "The manager's API address. Repeat the option or use commas to list fallbacks. The "
            "default is the running `gtm up` or lab, this VM's fleet, or the fleet of `gtm fleet apply` "
            "or `use`."
        ),
    ),
]
IdentityOption = Annotated[
    Path | None,
    typer.Option(
        "--identity", envvar="GTM_IDENTITY", metavar="DIR", help="The directory with your client certificate."
    ),
]


TokenFileOption = Annotated[
    Path | None,
    typer.Option(
        "--token-file",
        envvar="GTM_TOKEN_FILE",
        metavar="FILE",
        help=(
            "Authenticate with this bearer token instead of a certificate. --identity then needs "
            "only bundle.pem."
        ),
    ),
]

BreakGlassOption = Annotated[
    bool,
    typer.Option(
        "--break-glass",
        help=(
            "Bypass the managers and use etcd directly, at GTM_ETCD (comma-separated HOST:PORT). "
            "Safety checks still apply."
        ),
    ),
]


def api_client(
    api_addresses: Sequence[str] | None,
    identity_dir: Path | None,
    token_file: Path | None = None,
    *,
    break_glass: bool = False,
) -> ApiClient:
    """Return an API client from flags, the environment, the running `gtm up` or lab, or the saved fleet.

    Raises ConfigError. With `break_glass`, the API runs in this process against the etcd that GTM_ETCD names.
    """
    if break_glass:
        return _break_glass_client(identity_dir)
    addresses: list[str] = [dial_address("--api", text) for text in split_addresses(api_addresses)]
    if identity_dir is None and (instance := local_instance(addresses)):
        return ApiClient([instance.api], None, token_file, token=instance.token)
    lab_context = read_context(default_lab_dir())
    if not addresses and lab_context:
        addresses = list(lab_context.managers)
    directory = resolve_identity_dir(identity_dir)
    if not addresses and _is_root_on_control_vm():
        addresses = site_access.manager_addresses(Layout())
        _require_no_saved_fleet("GTM_API", addresses)
    if not addresses and _is_meant_for_site() and not load_saved_fleet():
        raise ConfigError(["run this command as root on a control VM, or set GTM_API and GTM_IDENTITY"])
    if not addresses:
        if identity_dir is None:
            _require_no_starting_instance()
        state_dir = os.environ.get("GTM_STATE_DIR")
        if orphans := describe_orphaned_workers(Path(state_dir).resolve() if state_dir else None):
            raise ConfigError(orphans)
        if not state_dir and (fleet_client := _saved_fleet_client(identity_dir, token_file)):
            return fleet_client
        error = (
            "--api: no `gtm up` or lab is running as this user, and no manager address is set; start one, "
            "pass HOST:PORT or set GTM_API. For a fleet on Kubernetes, run `gtm fleet use --context NAME`"
        )
        raise ConfigError([error])
    if directory is None:
        error = "--identity: no identity is set; pass an operator's identity directory or set GTM_IDENTITY"
        raise ConfigError([error, *_saved_fleet_hints()])
    return ApiClient(addresses, directory, token_file)


def _require_no_starting_instance() -> None:
    """Call this after `local_instance` has found none. Raises ConfigError."""
    state_dir = os.environ.get("GTM_STATE_DIR")
    if has_process(Path(state_dir) if state_dir else None):
        raise ConfigError(
            ["`gtm up` is starting or stopping, and accepts no commands now. Try again, or read its log"]
        )


def _require_no_saved_fleet(variable: str, addresses: Sequence[str]) -> None:
    """Either fleet may be meant, and a guess could change the wrong one."""
    if fleet := load_saved_fleet():
        raise ConfigError(
            [
                f"this VM is part of one fleet, and root has saved another, {fleet.domain}",
                f"For this VM's fleet, set {variable}={','.join(addresses)}, or delete {saved_fleet_path()}.",
                f"For {fleet.domain}, run `gtm fleet use` and this command as another user.",
            ]
        )


def _saved_fleet_hints() -> list[str]:
    """GTM_API may still name a manager at a lost site."""
    if not os.environ.get("GTM_API"):
        return []
    try:
        fleet = load_saved_fleet()
    except ConfigError:
        return []
    return [f"To reach the saved fleet {fleet.domain} through Kubernetes, unset GTM_API."] if fleet else []


def _saved_fleet_client(identity_dir: Path | None, token_file: Path | None) -> ApiClient | None:
    fleet = load_saved_fleet()
    if fleet is None:
        return None
    if sys.stdout.isatty():  # The user may have meant a lab that has stopped.
        print_stderr(f"using the fleet {fleet.domain}")
    return FleetClient(fleet, identity_dir, token_file)


def local_instance(api_addresses: Sequence[str] = ()) -> StandaloneInstance | None:
    """Return the `gtm up` that a command is meant for, or None. Raises ConfigError if that is ambiguous.

    `api_addresses` from --api decide first, then GTM_STATE_DIR, then the current directory, then a running
    lab.
    """
    state_dir = os.environ.get("GTM_STATE_DIR")
    instances = (
        [instance for instance in [instance_at(Path(state_dir))] if instance]
        if state_dir
        else running_instances()
    )
    if api_addresses:
        normalized = [address.replace("localhost:", "127.0.0.1:") for address in api_addresses]
        return next(
            (instance for instance in [*instances, *running_instances()] if [instance.api] == normalized),
            None,
        )
    if state_dir or not read_context(default_lab_dir()):
        return single_instance(instances_in_current_dir(instances) or instances)
    return single_instance(instances_in_current_dir(instances))


def local_dns_servers() -> tuple[str, ...]:
    """Return the DNS addresses of the running `gtm up` or lab or of this VM's fleet, or nothing."""
    running = local_instance() or read_context(default_lab_dir())
    if not running and _is_root_on_control_vm():
        return tuple(site_access.dns_addresses(Layout()))
    if not running:
        _require_no_starting_instance()
    return running.dns if running else ()


def _break_glass_client(identity_dir: Path | None) -> ApiClient:
    text = os.environ.get("GTM_ETCD", "")
    directory = resolve_identity_dir(identity_dir)
    if not text and _is_root_on_control_vm():
        members = site_access.etcd_endpoints(Layout())
        _require_no_saved_fleet("GTM_ETCD", members)
        return BreakGlassClient(
            [DialAddress(address) for address in members],
            directory or site_access.process_identity(Layout()),
            plaintext=False,
        )
    if not text or directory is None:
        raise ConfigError(
            [
                (
                    "--break-glass: set GTM_ETCD to etcd's HOST:PORT, and GTM_IDENTITY to an operator's "
                    "identity directory"
                )
            ]
        )
    is_plaintext = text.startswith("http://")
    endpoints = etcd_endpoints_from_environment()
    if is_plaintext and not all(endpoint.is_loopback for endpoint in endpoints):
        raise ConfigError(
            ["GTM_ETCD: http:// is allowed only for an etcd on this machine; remote members require TLS"]
        )
    return BreakGlassClient(endpoints, directory, plaintext=is_plaintext)


def etcd_endpoints_from_environment() -> list[DialAddress]:
    """Return the endpoints in GTM_ETCD, if it is set. Raises ConfigError."""
    text = os.environ.get("GTM_ETCD", "")
    entries = text.removeprefix("http://").split(",") if text else []
    return [dial_address("GTM_ETCD", entry.strip()) for entry in entries]


def resolve_identity_dir(identity_dir: Path | None) -> Path | None:
    """Return the given identity directory, or else the running lab's, or else a new one on a control VM."""
    lab_context = read_context(default_lab_dir())
    if identity_dir is None and lab_context and local_instance():
        return None
    if identity_dir:
        return identity_dir
    if lab_context:
        return Path(lab_context.identity)
    return site_access.process_identity(Layout()) if _is_root_on_control_vm() else None


def _is_root_on_control_vm() -> bool:
    return (
        _is_meant_for_site()
        and os.access(Layout().control_ca, os.R_OK)
        and site_access.has_control_ca(Layout())
    )


def _is_meant_for_site() -> bool:
    """GTM_STATE_DIR selects a `gtm up`, even one that has stopped."""
    return not os.environ.get("GTM_STATE_DIR") and os.path.exists(Layout().units / "gtm.target")


def split_addresses(option_values: Sequence[str] | None) -> list[str]:
    """Return the addresses of a repeatable option whose values may be comma-separated lists."""
    entries = ",".join(option_values or ()).split(",")
    return [entry.strip() for entry in entries if entry.strip()]


def dial_address(flag: str, text: str) -> DialAddress:
    """Parse `text` as host:port. Raises a ConfigError that names the flag."""
    with invalid_value(flag):
        return DialAddress.check(text)


@contextmanager
def invalid_value(flag: str) -> Iterator[None]:
    """Turn a ValueError into a ConfigError that names the flag."""
    try:
        yield
    except ValueError as error:
        raise ConfigError([f"{flag}: {error}"]) from error


def duration_s(flag: str, text: str) -> float:
    """Parse a duration such as 30m. Raises a ConfigError that names the flag."""
    with invalid_value(flag):
        return float(parse_duration(text))


def make_console() -> Console:
    """Return a console that does not interpret markup, emoji codes or control characters.

    Lines wrap at the terminal's width or at COLUMNS. Output to a pipe or file is not wrapped.
    """
    should_wrap = sys.stdout.isatty() or os.environ.get("COLUMNS", "").isdecimal()
    return TextConsole(width=None if should_wrap else _UNWRAPPED_WIDTH)


def show(value: Any, output: Output, print_table: Callable[[Console], None]) -> bool:
    """Print `value` as JSON or YAML, or call `print_table`. Return False if the reader closed the pipe."""
    return write_rendered(render(value, output, print_table))


def show_line(value: object, output: Output, *lines: str) -> None:
    show(value, output, lambda console: console.print(Group(*lines)))


def render(value: Any, output: Output, print_table: Callable[[Console], None]) -> str:
    match output:
        case Output.JSON:
            return escape_controls(msgspec.json.format(msgspec.json.encode(value), indent=2).decode()) + "\n"
        case Output.YAML:
            return dump_yaml(msgspec.to_builtins(value), width=_UNWRAPPED_WIDTH)
        case Output.TABLE:
            console = make_console()
            with console.capture() as captured:
                print_table(console)
            return "".join(f"{line.rstrip()}\n" for line in captured.get().splitlines())


def emit(text: str) -> bool:
    """Write plain text to standard output. Return False if the reader closed the pipe."""
    return write_rendered(escape_controls(text))


class _NarrowableTable(Table):
    """A table that prints each row as a paragraph on a narrow terminal."""

    def _plain_lines(self, max_width: int) -> list[str]:
        """Lay out a long table whose cells are plain and fit. Rich takes seconds for thousands of rows."""
        if self.title or self.row_count < _LONG_TABLE_ROWS or any(row.style for row in self.rows):
            return []
        columns = []
        for column in self.columns:
            cells = [column.header, *column.cells]
            texts = [
                cell for cell in cells if isinstance(cell, str) and cell.isascii() and cell.isprintable()
            ]
            if len(texts) < len(cells) or column.justify != "left" or column.style:
                return []
            width = max(map(len, texts))
            columns.append([text.ljust(width) for text in texts])
        lines = list(map("  ".join, zip(*columns, strict=True)))
        return lines if len(lines[0]) <= max_width else []

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        if options.max_width >= NARROW_COLUMNS:
            if lines := self._plain_lines(options.max_width):
                yield Text(lines[0], style="bold")
                yield Segment("".join(f"{line}\n" for line in lines[1:]))
                return
            if self.columns:  # users copy names from the first column, so the other columns wrap first
                longest = max((cell_len(str(cell)) for cell in self.columns[0].cells), default=0)
                self.columns[0].no_wrap = longest <= options.max_width // 2
            yield from super().__rich_console__(console, options)
            return
        if self.title:
            yield Text(str(self.title))
        _, *headers = (str(column.header) for column in self.columns)
        for name, *cells in zip(*(column.cells for column in self.columns), strict=True):
            fields = [
                Text.assemble(f"{header} ", cell)
                for header, cell in zip(headers, cells, strict=True)
                if str(cell) not in ("", "-")
            ]
            yield Text.assemble(name, ": " if fields else "", Text(", ").join(fields))


def make_table(*columns: str, title: str | None = None) -> Table:
    """Return a table whose long cells wrap. On a narrow terminal, each row becomes a paragraph."""
    table = _NarrowableTable(title=title, title_justify="left", box=None, pad_edge=False, header_style="bold")
    for column in columns:
        table.add_column(column, overflow="fold")
    return table


def make_grid(*rows: Sequence[Any]) -> Table:
    """Return a table without a header, in which only the last column wraps."""
    grid = Table.grid(padding=(0, 2, 0, 0))
    for row in rows:
        grid.add_row(*map(escape_styled, row))  # A column must be as wide as its escaped text.
    for column in grid.columns[:-1]:
        column.no_wrap = True
    if grid.columns:
        grid.columns[-1].overflow = "fold"  # never truncate a long name
    return grid


def fail(exit_status: int, *lines: str) -> NoReturn:
    for line in lines:
        print_stderr(line)
    raise typer.Exit(exit_status)


def print_stderr(line: str) -> None:
    sys.stderr.write(f"gtm: {escape_line(line)}\n")


def exit_code(error: BaseException) -> int | None:
    if not isinstance(error, GtmError):
        return None
    match error:
        case ConfigError():
            return EXIT_USAGE
        case GuardRefused():
            return EXIT_REFUSED
        case ApiUnreachable() | StoreUnavailable():
            return EXIT_UNREACHABLE
        case _:
            return EXIT_FAILED


def command[**P, R](function: Callable[P, Coroutine[Any, Any, R]]) -> Callable[P, R]:
    """Wrap an async command so that gtm errors become a message and an exit code."""

    @wraps(function)
    def run(*args: P.args, **kwargs: P.kwargs) -> R:
        return exit_on_error(lambda: asyncio.run(function(*args, **kwargs)))

    return run


@dataclass(frozen=True, slots=True)
class ApiAccess:
    """The options of every command that talks to a manager."""

    api: ApiAddressesOption = None
    identity: IdentityOption = None
    token_file: TokenFileOption = None
    break_glass: BreakGlassOption = False

    def connect(self) -> ApiClient:
        return api_client(self.api, self.identity, self.token_file, break_glass=self.break_glass)


def api_command(function: _ApiCommand, *, break_glass: bool = False) -> Callable[..., None]:
    """Like `command`, but the first parameter becomes the options of `ApiAccess`, listed after --output."""
    access_parameters = [
        parameter
        for parameter in signature(ApiAccess).parameters.values()
        if break_glass or parameter.name != "break_glass"
    ]
    _, *command_parameters = signature(function).parameters.values()
    position = next(
        (number for number, parameter in enumerate(command_parameters, 1) if parameter.name == "output"),
        sum(parameter.kind is not parameter.KEYWORD_ONLY for parameter in command_parameters),
    )
    public_signature = signature(function).replace(
        parameters=[*command_parameters[:position], *access_parameters, *command_parameters[position:]]
    )

    @wraps(function)
    def run(*args: object, **kwargs: object) -> None:
        arguments = public_signature.bind(*args, **kwargs).arguments
        access = ApiAccess(
            **{
                parameter.name: arguments.pop(parameter.name, parameter.default)
                for parameter in access_parameters
            }
        )
        command(function)(access, **arguments)

    # Typer reads both.
    vars(run)["__signature__"] = public_signature
    run.__annotations__ = {
        name: parameter.annotation for name, parameter in public_signature.parameters.items()
    }
    return run


break_glass_command = partial(api_command, break_glass=True)


def sync_command[**P, R](blocking_function: Callable[P, R]) -> Callable[P, R]:
    """Wrap a synchronous command so that gtm errors become a message and an exit code."""

    @wraps(blocking_function)
    def run(*args: P.args, **kwargs: P.kwargs) -> R:
        return exit_on_error(lambda: blocking_function(*args, **kwargs))

    return run


def exit_on_error[R](call: Callable[[], R]) -> R:
    """Return the result of `call`, or print its error and exit. Ctrl-C exits with 130."""
    try:
        return call()
    except KeyboardInterrupt:
        fail(EXIT_INTERRUPTED, "interrupted")
    except BaseExceptionGroup as group:
        leaves = list(leaf_errors(group))
        exit_with_error(next((leaf for leaf in leaves if isinstance(leaf, GtmError | OSError)), leaves[0]))
    except (GtmError, OSError) as error:
        exit_with_error(error)


def is_writable_file(path: Path) -> bool:
    """Return whether `path` is writable. Commands check this before slow work."""
    return not path.is_dir() and os.access(path if path.exists() else path.parent, os.W_OK)


def exit_with_error(error: BaseException) -> NoReturn:
    """Print a gtm or OS error and exit. Any other error is raised again."""
    if isinstance(error, OSError) and not isinstance(error, GtmError):
        prefix = f"{error.filename}: " if error.filename else ""
        fail(EXIT_USAGE, f"{prefix}{error.strerror or error}")
    code = exit_code(error)
    if code is None:
        raise error
    lines = error.faults if isinstance(error, ConfigError) else str(error).splitlines() or [repr(error)]
    fail(code, *lines, *(_saved_fleet_hints() if code == EXIT_UNREACHABLE else ()))


def leaf_errors[E: BaseException](group: BaseExceptionGroup[E]) -> Iterator[E]:
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            yield from leaf_errors(error)
        else:
            yield error
