# SPDX-License-Identifier: Apache-2.0
"""Read past drills and the running drill from etcd. Never writes."""

import asyncio
from dataclasses import dataclass

import msgspec

from gtm.control.drills.kill_switch import decode_entry, describe_kill_switch, entry_at
from gtm.control.errors import NotFound
from gtm.control.views.fleet import ApiJsonObject
from gtm.drill.records import (
    HEAD,
    LOCK,
    STOP,
    DrillLock,
    ReportChainLink,
    State,
    check_links,
    report_chain_link,
    report_key,
    state_key,
)
from gtm.drill.report.redaction import with_redacted_scenario
from gtm.drill.report.result import Times
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.store import keys
from gtm.store.protocol import Entry, Store
from gtm.store.ranges import read_values


class _ReportTimings(msgspec.Struct):
    """The timings in a report, which show whether failover improves over time."""

    times: Times = Times()


@dataclass(frozen=True, slots=True)
class DrillStateOrReportSummary:
    """What lists and retention need of a stored state or report. A state has no chain link."""

    mod_revision: int
    size_bytes: int
    list_columns: ApiJsonObject
    chain_link_or_error: ReportChainLink | str | None


class DrillSummaryCache:
    """A summary of every stored drill, by key. A state or report is read again only after it changes."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.summaries: dict[str, DrillStateOrReportSummary] = {}

    async def refresh(self, max_read_bytes: int | None = None) -> bool:
        """Read what changed. Return False if `max_read_bytes` ran out first; the next call continues."""
        entries = (await self._store.list(keys.drill(""), keys_only=True)).entries
        listed = [entry for entry in entries if entry.key.endswith(("/state", "/report"))]
        summaries = {
            entry.key: cached
            for entry in listed
            if (cached := self.summaries.get(entry.key)) and cached.mod_revision == entry.mod_revision
        }
        read_bytes = 0
        is_complete = True
        async for start, chunk in read_values(self._store, listed, keys_to_skip=frozenset(summaries)):
            summaries |= {entry.key: _summarize_state_or_report(entry) for entry in chunk}
            read_bytes += sum(len(entry.value) for entry in chunk)
            if max_read_bytes is not None and read_bytes >= max_read_bytes and start != listed[0].key:
                is_complete = False
                break
        self.summaries = summaries
        return is_complete

    async def overview(self, plan_time: float) -> ApiJsonObject:
        """The kill switch, the drill that runs at `plan_time`, all drills (latest first), and faults."""
        running_id, chain_ends = await asyncio.gather(
            running_drill_id(self._store, plan_time), self._read_chain_ends()
        )
        # Repeat if a drill began, ended or was pruned meanwhile, which would look like a missing record.
        while True:
            await self.refresh()
            summaries = self.summaries
            previous = running_id, chain_ends
            running_id, kill_switch_entry = await asyncio.gather(
                running_drill_id(self._store, plan_time), entry_at(self._store, STOP)
            )
            chain_ends = await self._read_chain_ends()
            if (running_id, chain_ends) == previous:
                break
        rows = []
        for state in (
            summary.list_columns
            for summary in summaries.values()
            if summary.chain_link_or_error is None and summary.list_columns
        ):
            report = summaries.get(report_key(state["id"]))
            outcome = state["outcome"] or ("running" if state["id"] == running_id else "lost")
            times = report.list_columns if report else {}
            rows.append({**state, "outcome": outcome, "moved_s": None, "restored_s": None, **times})
        links = {
            key: summary.chain_link_or_error
            for key, summary in summaries.items()
            if summary.chain_link_or_error is not None
        }
        return {
            "stopped": describe_kill_switch(kill_switch_entry) if kill_switch_entry else "",
            "running": running_id,
            "drills": sorted(rows, key=lambda row: row["id"], reverse=True),
            "faults": check_links(links, *chain_ends),
        }

    async def _read_chain_ends(self) -> list[bytes | None]:
        entries = await asyncio.gather(
            *(entry_at(self._store, key) for key in (HEAD, keys.DRILLS_CHECKPOINT))
        )
        return [entry.value if entry else None for entry in entries]


async def running_drill_id(store: Store, plan_time: float) -> str:
    """The ID of the drill that holds the lock, or "" if no drill does."""
    lock = decode_entry(await entry_at(store, LOCK), DrillLock)
    return lock.drill if lock is not None and lock.expires_at > plan_time else ""


async def overview(store: Store, plan_time: float) -> ApiJsonObject:
    """`DrillSummaryCache.overview` for a caller that asks only once."""
    return await DrillSummaryCache(store).overview(plan_time)


async def read_drill(store: Store, drill_id: str) -> ApiJsonObject:
    """A drill's state, and its report once it is over, without header values. Raises NotFound."""
    entry, report = await asyncio.gather(
        entry_at(store, state_key(drill_id)), entry_at(store, report_key(drill_id))
    )
    state = decode_entry(entry, State)
    if state is None:
        raise NotFound([f"{drill_id}: there is no such drill; see `gtm drill history`"])
    # The stored bytes stay as they are: a running drill needs its headers, and the chain covers old reports.
    report_json = decode_entry(report, dict)
    return {
        "state": with_redacted_scenario(msgspec.to_builtins(state)),
        "report": report_json and with_redacted_scenario(report_json),
    }


def _summarize_state_or_report(entry: Entry) -> DrillStateOrReportSummary:
    if entry.key.endswith("/report"):
        measured = decode_entry(entry, _ReportTimings)
        times = (
            {"moved_s": measured.times.moved_99, "restored_s": measured.times.restored} if measured else {}
        )
        return DrillStateOrReportSummary(
            entry.mod_revision, len(entry.value), times, report_chain_link(entry.value)
        )
    state = decode_entry(entry, State)
    names = ("id", "title", "owner", "reason", "wall_time_s", "plan", "clusters", "phase", "outcome")
    columns = {name: getattr(state, name) for name in names} if state else {}
    if state:
        columns |= {"title": redact_urls(state.title), "reason": redact_urls(state.reason)}
    return DrillStateOrReportSummary(entry.mod_revision, len(entry.value), columns, None)
