# SPDX-License-Identifier: Apache-2.0
"""Runs many trials at once in one lab, and records what clients and an operator see."""

import asyncio
import json
import random
import re
import time
from contextlib import suppress
from itertools import cycle

import aiohttp
from structlog.testing import capture_logs

from gtm.api.client import ApiUnreachable
from gtm.model.errors import ConfigError, GuardRefused, StaleWrite, StoreUnavailable
from gtm.runtime.waiting import cancel_and_wait
from gtm.sync.controller import SyncController
from gtm.sync.reconcile import UNDO_IF_BROKEN
from tests.bad_changes.clients import Clients
from tests.bad_changes.fleet import ClusterInMemory, Fleet
from tests.bad_changes.judge import Call, Harm, History, Page, violations
from tests.bad_changes.mutations import Callers, Route
from tests.bystander.fleet import wait_until
from tests.support.waiting import until_answered

_RETRIED = (ApiUnreachable, StoreUnavailable, StaleWrite)
_SYNC_REJECTIONS = ("document_not_followed", "deletion_refused")
_UNDONE = "change-undone"
_OPERATOR_DELAY_S = 10.0
"""The time from a page to the operator's rollback."""
_CHANGE_INTERVAL_S = 0.3
_DEPLOY_DEADLINE_S = 300.0


async def run_trials(directory, trials, *, warm_up_s, watch_s, deadline_s, restarts_manager, on_progress):
    """Return each trial's history.

    After the last change, it watches for `watch_s`, and then until gtm has kept its promises or until
    `deadline_s`.
    """
    timeout, connector = aiohttp.ClientTimeout(total=20), aiohttp.TCPConnector(limit=0)
    with capture_logs() as log:
        async with (
            aiohttp.ClientSession(timeout=timeout, connector=connector) as session,
            Fleet(directory, on_progress) as fleet,
            fleet.client() as api,
            asyncio.TaskGroup() as tasks,
        ):
            run = _Run(fleet, api, Clients(fleet.topology, session), trials, log, tasks)
            on_progress(f"deploying {len(trials)} services")
            await run.deploy()
            on_progress("sending the usual traffic")
            await asyncio.sleep(warm_up_s)
            on_progress("making the changes")
            await run.make_changes(restarts_manager=restarts_manager)
            on_progress("watching the changes")
            await asyncio.sleep(watch_s)
            with suppress(TimeoutError):
                await until_answered(run.have_all_ended, deadline_s - watch_s, pause_s=1)
            await run.stop()
    return run.histories


class _Run:
    def __init__(self, fleet, api, clients, trials, sync_log, tasks):
        self._fleet, self._api, self._clients, self._sync_log = fleet, api, clients, sync_log
        self._task_group, self._tasks = tasks, set()
        self._cluster = ClusterInMemory()
        self._sent_at = {}
        self._last_setup_record = 0
        self.histories = [History(trial=trial) for trial in trials]

    def _start(self, coroutine):
        task = self._task_group.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def stop(self):
        while self._tasks:
            await cancel_and_wait(self._tasks.pop())

    def _age_s(self, history):
        """Return the time since the trial's change, or -1 before it."""
        sent_at = self._sent_at.get(history.trial.namespace)
        return -1.0 if sent_at is None else time.monotonic() - sent_at

    # Before the changes.

    async def deploy(self):
        trials = [history.trial for history in self.histories]
        applied = []
        for trial in trials:
            for resource in map(trial.renamed, trial.mutation.resources):
                (self._cluster.apply if trial.route is Route.SYNC else applied.append)(resource)
        await self._api.post("documents", {"text": "\n---\n".join(map(json.dumps, applied))})
        self._fleet.export([trial.namespace for trial in trials])
        self._start(SyncController(self._cluster, self._api, "eu", "from Git").run())
        await asyncio.gather(*map(self._wait_until_served, trials))
        self._last_setup_record = (await self._api.get("changes"))[0]["record"]
        working = await asyncio.gather(*map(self._clients.working_requests, trials))
        for number, (history, requests) in enumerate(zip(self.histories, working, strict=True)):
            self._start(self._call(history, requests, offset_s=number / len(trials)))
        self._start(self._observe())

    async def _wait_until_served(self, trial):
        with suppress(TimeoutError):  # The judge reports a service that nobody could call.
            await until_answered(lambda: self._is_served(trial), _DEPLOY_DEADLINE_S, pause_s=4)

    async def _is_served(self, trial):
        has_name = trial.mutation.callers is Callers.INTERNAL or await self._clients.resolves(
            trial.public_host
        )
        return has_name and await self._clients.working_requests(trial)

    async def _call(self, history, requests, offset_s):
        async def call(request):
            at_s = self._age_s(history)
            history.calls.append(Call(at_s, request.host, await self._clients.send(request)))

        await asyncio.sleep(offset_s)
        for request in cycle(requests):
            self._start(call(request))
            await asyncio.sleep(1 / history.trial.requests_per_s)

    # The changes.

    async def make_changes(self, *, restarts_manager):
        """Make one change after another. A scanner starts with them, and a manager crashes halfway."""
        self._start(self._clients.scan(random.Random(0)))
        for number, history in enumerate(self.histories):
            if restarts_manager and number == len(self.histories) // 2:
                await self._fleet.processes.kill("manager-1")
                await self._fleet.processes.restart("manager-1")
            self._sent_at[history.trial.namespace] = time.monotonic()
            change = self._push if history.trial.route is Route.SYNC else self._send
            await asyncio.gather(change(history), asyncio.sleep(_CHANGE_INTERVAL_S))
            if history.trial.mutation.callers is not Callers.INTERNAL:
                self._start(self._resolve(history))

    async def _send(self, history):
        trial = history.trial
        body = {"undo_if_broken": trial.route is Route.WATCHED, "intended": trial.route is Route.INTENDED}
        if trial.mutation.changed is None:
            send, body = self._api.delete, body | {"documents": [trial.key]}
        else:
            send, body = self._api.post, body | {"text": json.dumps(trial.renamed(trial.mutation.changed))}

        async def attempt():
            try:
                history.preview = (await send("documents", body)).get("breaks", [])
            except StaleWrite:
                return False
            except (ConfigError, GuardRefused) as error:
                history.rejection = str(error)
            return True

        await wait_until(attempt, f"the change {trial.mutation}")

    async def _push(self, history):
        """Wait for sync, because it would write the changes of one pass as one record."""
        trial, start = history.trial, len(self._sync_log)
        if trial.mutation.changed is None:
            self._cluster.delete(trial.key)
        else:
            self._cluster.apply(trial.renamed(trial.mutation.changed), {UNDO_IF_BROKEN: "true"})

        async def is_synced():
            name = repr(_resource_name(trial))
            entries = {each["event"]: each for each in self._sync_log[start:] if name in repr(each)}
            history.preview = entries.get("change_breaks_traffic", {}).get("warnings", [])
            history.rejection = "".join(entries[key]["reason"] for key in _SYNC_REJECTIONS if key in entries)
            return history.rejection or entries.keys() & {"documents_followed", "documents_deleted"}

        await wait_until(is_synced, f"sync to write {trial.mutation}")

    async def _resolve(self, history):
        while True:
            if await self._clients.resolves(history.trial.public_host) is False:
                history.has_lost_name = True
            await asyncio.sleep(3)

    # The operator.

    async def _observe(self):
        while True:
            with suppress(*_RETRIED):
                incidents = (await self._api.get("status")).get("incidents", [])
                self._note_incidents(
                    [each for each in incidents if each["severity"] == "critical" or each["kind"] == _UNDONE]
                )
                self._note_changes(await self._api.get("changes"))
            await asyncio.sleep(1.5)

    def _note_incidents(self, incidents):
        for history in self.histories:
            trial, at_s = history.trial, self._age_s(history)
            for incident in incidents if at_s >= 0 else ():
                text = " ".join(incident.get(key, "") for key in ("summary", "effect", "next_step"))
                is_about_it = (
                    trial.service in incident.get("services", ()) or trial.public_host in incident["summary"]
                )
                seen = history.undo_notices if incident["kind"] == _UNDONE else history.pages
                if is_about_it and all(each.text != text for each in seen):
                    seen.append(Page(at_s, incident["kind"], text))

    def _note_changes(self, changes):
        by_record = {change["record"]: change for change in changes}
        by_resource = {
            name: change
            for change in changes
            if change["record"] > self._last_setup_record and not change.get("undoes")
            for name in change.get("resources", ())
        }
        for history in self.histories:
            if change := by_resource.get(_resource_name(history.trial)):
                if not history.record and not history.trial.asks_for_undo:
                    self._start(self._follow_advice(history))
                history.record, history.verdict = change["record"], change.get("undo_state") or ""
                author = by_record.get(change.get("undone_by"), {}).get("author", "")
                if author.startswith("manager/") and history.undone_at_s is None:
                    history.undone_at_s = self._age_s(history)

    async def _follow_advice(self, history):
        """Roll the change back if a page advises that, as an operator would."""

        async def is_advised():
            return any(re.search(rf"gtm rollback {history.record}\b", page.text) for page in history.pages)

        async def roll_back():
            with suppress(StaleWrite):
                return await self._api.post("rollback", {"record": history.record})
            return False

        await until_answered(is_advised, None, pause_s=1)
        await asyncio.sleep(_OPERATOR_DELAY_S)
        with suppress(GuardRefused):  # The clients show whether the remedy worked.
            await wait_until(roll_back, "the rollback")

    async def have_all_ended(self):
        """gtm never reacts to an intended outage, so such a trial ends when the clients fail."""
        return all(
            each.harm is Harm.TOTAL if each.trial.route is Route.INTENDED else not violations(each)
            for each in self.histories
        )


def _resource_name(trial):
    return "/".join(filter(None, trial.key))
