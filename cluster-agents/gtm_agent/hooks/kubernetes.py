# SPDX-License-Identifier: Apache-2.0
"""Runs labelled, suspended CronJobs as hooks, in the namespaces that have opted in with a RoleBinding."""

import asyncio
from collections.abc import Callable
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus

import msgspec

from gtm.kubernetes.client import CONFLICT, NOT_FOUND, UNREACHABLE, KubernetesApi, KubernetesApiError
from gtm.kubernetes.informer import Informer, WatchedResource
from gtm.kubernetes.objects import KubernetesObject
from gtm.model.errors import GtmError
from gtm.model.hook import ROLE_LABEL, HookInventory, HookOrder, HookResult, InstalledHook
from gtm.runtime.retry import Backoff
from gtm.runtime.waiting import cancel_and_wait, wait_for_event
from gtm.store.protocol import Listing, Store
from gtm_agent.hooks.job_watch import API_FAILURES, JobWatch, delete_job, jobs_path
from gtm_agent.hooks.jobs import HOOK_LABEL, STARTED_ANNOTATION, CronJob, Job, job_name, suspended_job
from gtm_agent.hooks.runner import Claim, not_started

_PLANS = "config/recoveryplan/"
_ACCESS_REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_REVIEW_INTERVAL_S, _REVIEW_AFTER_PROBLEM_S = 60.0, 5.0
"""The agent cannot watch its own permissions."""
_KEPT_JOBS = 10


class _Rejected(GtmError):
    """The hook must not run."""


class _Access(msgspec.Struct):
    allowed: bool = False


class _AccessReview(msgspec.Struct):
    status: _Access


class KubernetesRunner:
    """`own_namespace` is empty for an agent outside the cluster."""

    def __init__(
        self, api: KubernetesApi, store: Store, own_namespace: str, blocked_timeout_s: float = 30.0
    ) -> None:
        self._api = api
        self._store = store
        self._own_namespace = own_namespace
        self._blocked_timeout_s = blocked_timeout_s
        self._jobs_in_use: set[str] = set()

    async def watch_inventory(self, report: Callable[[HookInventory], None]) -> None:
        """Watch the namespaces that have a RecoveryPlan. The agent cannot list CronJobs cluster-wide."""
        plans: set[str] = set()
        watches: dict[str, asyncio.Task[None]] = {}
        found: dict[str, tuple[list[InstalledHook], str]] = {}

        def publish() -> None:
            if found.keys() == watches.keys():
                names = sorted(found)
                hooks = tuple(hook for name in names for hook in found[name][0])
                problems = {name: found[name][1] for name in names if found[name][1]}
                report(HookInventory(hooks=hooks, namespace_problems=problems))

        def update(namespace: str, hooks: list[InstalledHook], problem: str) -> None:
            found[namespace] = (hooks, problem)
            publish()

        async with asyncio.TaskGroup() as group, aclosing(self._store.follow(_PLANS)) as events:
            async for event in events:
                if isinstance(event, Listing):
                    plans = {entry.key for entry in event.entries}
                else:
                    plans |= {change.key for change in event.changes}
                    plans -= {change.key for change in event.changes if change.value is None}
                namespaces = {key.split("/")[2] for key in plans}
                for name in watches.keys() - namespaces:
                    watches.pop(name).cancel()
                    found.pop(name, None)
                for name in namespaces - watches.keys():
                    watches[name] = group.create_task(self._watch_namespace(name, partial(update, name)))
                publish()

    async def _watch_namespace(
        self, namespace: str, update: Callable[[list[InstalledHook], str], None]
    ) -> None:
        path, changed = _cron_jobs_path(namespace), asyncio.Event()
        resource = WatchedResource("CronJob", (path,), KubernetesObject, label_selector=ROLE_LABEL)
        watch = asyncio.create_task(Informer(self._api, resource, lambda _: changed.set()).run())
        try:
            while True:
                changed.clear()
                try:
                    await self._check_opt_in(namespace)
                    cron_jobs, _ = await self._api.list(path, CronJob, label_selector=ROLE_LABEL)
                except (_Rejected, *API_FAILURES) as error:
                    update([], _explain(error))
                    await wait_for_event(changed, _REVIEW_AFTER_PROBLEM_S)
                else:
                    update([cron_job.describe() for cron_job in cron_jobs], "")
                    await wait_for_event(changed, _REVIEW_INTERVAL_S)
        finally:
            await cancel_and_wait(watch)

    async def _check_opt_in(self, namespace: str) -> None:
        own = self._own_namespace
        if namespace == own:
            raise _Rejected(f"hooks cannot run in gtm's own namespace, {own}, which holds its keys")
        everywhere, in_own, here = await asyncio.gather(*map(self._may_create_jobs, ("", own, namespace)))
        if everywhere or in_own:
            where = "in every namespace" if everywhere else f"in gtm's own namespace, {own}"
            raise _Rejected(
                f"hooks are disabled because the agent may create Jobs {where}; "
                f"replace that binding with a RoleBinding in {namespace}"
            )
        if not here:
            raise _Rejected(
                f"namespace {namespace} has not opted in to hooks; add a RoleBinding there "
                "from the ClusterRole gtm-hook-runner to the agent's ServiceAccount"
            )

    async def _may_create_jobs(self, namespace: str) -> bool:
        action = {"namespace": namespace, "verb": "create", "group": "batch", "resource": "jobs"}
        body = {"spec": {"resourceAttributes": action}}
        return (await self._api.create(_ACCESS_REVIEWS, _AccessReview, body)).status.allowed

    async def run(self, order: HookOrder, claim: Claim) -> HookResult:
        self._jobs_in_use.add(job_name(order))
        try:
            try:
                job, timeout_s = await Backoff(0.2).call(
                    partial(self._prepare, order), retry_on=API_FAILURES, timeout_s=10.0
                )
            except (_Rejected, *API_FAILURES) as error:
                return not_started(_explain(error))
            if await claim(timeout_s) and not job.has_started:
                await self._start(job)
            await self._delete_old_jobs(order)
            return await self.recover(order)
        finally:
            self._jobs_in_use.discard(job_name(order))

    async def recover(self, order: HookOrder) -> HookResult:
        self._jobs_in_use.add(job_name(order))
        try:
            return await JobWatch(self._api, order, self._blocked_timeout_s).result()
        finally:
            self._jobs_in_use.discard(job_name(order))

    async def _prepare(self, order: HookOrder) -> tuple[Job, float]:
        """Return the order's Job, which is suspended if it is new, and the hook's deadline."""
        await self._check_opt_in(order.namespace)
        jobs = jobs_path(order.namespace)
        try:
            cron_job = await self._api.get(f"{_cron_jobs_path(order.namespace)}/{order.name}", CronJob)
        except KubernetesApiError as error:
            if error.code == NOT_FOUND:
                raise _Rejected(f"hook {order.namespace}/{order.name} is not installed") from error
            raise
        hook = cron_job.describe()
        if problem := hook.problem_as(order.role):
            raise _Rejected(problem)
        try:
            return await self._api.create(jobs, Job, suspended_job(cron_job, order)), hook.timeout_s
        except KubernetesApiError as error:
            if error.code == CONFLICT:
                return await self._api.get(f"{jobs}/{job_name(order)}", Job), hook.timeout_s
            if error.code < HTTPStatus.TOO_MANY_REQUESTS:
                raise _Rejected(f"Kubernetes rejected the hook's Job: {error}") from error
            raise

    async def _start(self, job: Job) -> None:
        """If this fails, `recover` finds out whether the Job started."""
        path = f"{jobs_path(job.metadata.namespace)}/{job.metadata.name}"
        metadata = {"uid": job.metadata.uid, "annotations": {STARTED_ANNOTATION: "true"}}
        resume = partial(self._api.patch, path, Job, {"metadata": metadata, "spec": {"suspend": False}})
        with suppress(*API_FAILURES):
            await Backoff(0.2).call(resume, retry_on=API_FAILURES, timeout_s=5.0)

    async def _delete_old_jobs(self, order: HookOrder) -> None:
        with suppress(*API_FAILURES):  # the next execution tries again
            selector = f"{HOOK_LABEL}={order.name}"
            jobs, _ = await self._api.list(jobs_path(order.namespace), Job, label_selector=selector)
            jobs = [job for job in jobs if job.metadata.name not in self._jobs_in_use]
            for job in sorted(jobs, key=lambda job: job.metadata.creation_timestamp)[:-_KEPT_JOBS]:
                if job.ending or not job.has_started:
                    await delete_job(self._api, job)


def _cron_jobs_path(namespace: str) -> str:
    return f"/apis/batch/v1/namespaces/{namespace}/cronjobs"


def _explain(error: Exception) -> str:
    if isinstance(error, UNREACHABLE):
        return f"the Kubernetes API server does not respond ({type(error).__name__})"
    return str(error)
