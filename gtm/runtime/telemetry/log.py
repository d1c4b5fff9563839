# SPDX-License-Identifier: Apache-2.0
"""Process-wide logging: structlog to standard error, as key=value or JSON, with UTC timestamps.

Each line has an event name and fields. Never log a secret; as a last resort, fields with secret-like names
are redacted.
"""

import logging
import sys
from functools import partial
from typing import Literal

import structlog
from structlog.typing import EventDict, Processor, WrappedLogger

from gtm.model.syntax.printable import escape_line
from gtm.runtime.telemetry.streams import protect_standard_streams

ProcessLogLevel = Literal["debug", "info", "warning", "error"]

_SECRET_WORDS = ("password", "secret", "private_key", "key_pem", "token", "authorization")
_BLANK = "[secret]"


def configure_logging(level: ProcessLogLevel = "info", use_json: bool = False) -> None:
    """Configure structlog and the standard library's logging. Call it once at process start."""
    min_level = logging.getLevelNamesMapping()[level.upper()]
    structlog.configure(
        processors=[*_shared_processors(), _renderer(use_json=use_json)],
        wrapper_class=structlog.make_filtering_bound_logger(min_level),
        logger_factory=structlog.WriteLoggerFactory(sys.stderr),
        cache_logger_on_first_use=False,
    )
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=_shared_processors(),
            processors=[
                structlog.stdlib.ProcessorFormatter.remove_processors_meta,
                _renderer(use_json=use_json),
            ],
        )
    )
    # Drop library messages below the warning level.
    logging.basicConfig(level=max(min_level, logging.WARNING), handlers=[handler], force=True)


def configure_daemon_logging(level: ProcessLogLevel = "info", *, use_json: bool = False) -> None:
    """Like `configure_logging`, but no write to standard output or error can block or fail."""
    protect_standard_streams(partial(_describe_loss, _renderer(use_json=use_json)))
    configure_logging(level, use_json)


def _describe_loss(render: Processor, count: int) -> str:
    event: EventDict = {"event": "log_lines_dropped", "count": count, "level": "warning"}
    stamped = structlog.processors.TimeStamper(fmt="iso", utc=True)(None, "warning", event)
    return str(render(None, "warning", stamped))


def _shared_processors() -> list[Processor]:
    return [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.StackInfoRenderer(),
        structlog.processors.format_exc_info,
        blank_secrets,
    ]


def _renderer(*, use_json: bool) -> Processor:
    if use_json:
        return structlog.processors.JSONRenderer(sort_keys=False, default=str)
    render = structlog.processors.LogfmtRenderer(
        key_order=["timestamp", "level", "event"], drop_missing=True, bool_as_flag=False
    )
    return lambda logger, method, event: escape_line(render(logger, method, event))


def blank_secrets(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Redact fields with secret-like names, except paths (`…_file`, `…_path`, `…_dir`)."""
    for name in event:
        lowered = name.lower()
        if any(word in lowered for word in _SECRET_WORDS) and not lowered.endswith(
            ("_file", "_path", "_dir")
        ):
            event[name] = _BLANK
    return event
