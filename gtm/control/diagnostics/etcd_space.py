# SPDX-License-Identifier: Apache-2.0
"""What `gtm status` and `gtm doctor` say about the space in etcd's database."""

from collections.abc import Iterator

from gtm.incidents.wording import as_sentence
from gtm.model.problem import Problem
from gtm.model.process_alert import AlertKind
from gtm.model.syntax.humanize import humanize_duration
from gtm.store.etcd.space import Database

_DAY_S = 86400
_GUIDE = "docs/operations/etcd.md"
_AUTO_COMPACT = "start etcd with --auto-compaction-mode=periodic --auto-compaction-retention=1h"


def etcd_shortage(database: Database | None) -> Problem | None:
    """For `gtm status`: etcd is full, or will be within a day."""
    return None if database is None else _shortage(database, max_quota_fraction=0.9, full_within_s=_DAY_S)


def database_alerts(database: Database | None) -> list[str]:
    """Return `etcd_shortage` as text."""
    shortage = etcd_shortage(database)
    return [f"{shortage.message}. {as_sentence(shortage.fix)[:-1]}"] if shortage else []


def database_risks(database: Database | None) -> Iterator[Problem]:
    """For `gtm doctor`: problems with their fixes, weeks ahead."""
    if database is None:
        return
    if problem := _shortage(database, max_quota_fraction=0.8, full_within_s=30 * _DAY_S):
        yield problem
    if database.compaction == "missing":
        yield Problem(
            "etcd's history grows without limit: auto-compaction is off, and gtm is not permitted to compact",
            _AUTO_COMPACT,
        )


def describe_size(size_bytes: int, quota_bytes: int | None, full_in_s: float | None) -> str:
    """For example `1.5 GiB of 2.0 GiB, full in 3 days`."""
    text = _format_bytes(size_bytes) + (f" of {_format_bytes(quota_bytes)}" if quota_bytes else "")
    return f"{text}, full in {humanize_duration(full_in_s)}" if full_in_s else text


def _shortage(database: Database, *, max_quota_fraction: float, full_within_s: float) -> Problem | None:
    size = describe_size(database.size_bytes, database.quota_bytes, database.full_in_s)
    if database.nospace:
        message = (
            f"etcd is full (NOSPACE alarm, {size}) and rejects writes. Reports, drains and failover have "
            "stopped; traffic is still being served"
        )
        return Problem(
            message,
            f"compact and defragment etcd, then disarm the alarm ({_GUIDE})",
            kind=AlertKind.ETCD_FULL,
        )
    limit = max_quota_fraction * database.quota_bytes if database.quota_bytes else float("inf")
    message = f"etcd is running out of space ({size}). When it is full, reports, drains and failover stop"
    if database.in_use_bytes >= limit or (
        database.full_in_s is not None and database.full_in_s < full_within_s
    ):
        alternative = "" if database.compaction == "on" else f"{_AUTO_COMPACT}, or "
        return Problem(message, f"{alternative}raise etcd's --quota-backend-bytes ({_GUIDE})")
    if database.size_bytes >= limit:
        return Problem(message, f"defragment etcd, one member at a time ({_GUIDE})")
    return None


def _format_bytes(size_bytes: int) -> str:
    return f"{size_bytes / 2**30:.1f} GiB" if size_bytes >= 2**30 else f"{size_bytes / 2**20:.1f} MiB"
