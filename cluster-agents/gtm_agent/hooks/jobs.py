# SPDX-License-Identifier: Apache-2.0
"""Builds a hook's Job from its CronJob, and interprets the states of that Job and its pod. Pure."""

import msgspec

from gtm.kubernetes.objects import KubernetesObject, Meta
from gtm.model.hook import DEFAULT_TIMEOUT_S, ROLE_LABEL, HookOrder, HookRole, InstalledHook
from gtm_agent.hooks.runner import execution_id

HOOK_LABEL = "gtm.internal/hook"
EXECUTION_LABEL = "gtm.internal/hook-execution"
STARTED_ANNOTATION = "gtm.internal/hook-started"
DEADLINE_EXCEEDED = "DeadlineExceeded"
_JOB_DEADLINE_MARGIN_S = 30
"""The pod's deadline comes first, because the Job's deadline deletes the pod and its log."""
_CHECK_TTL_S, _TTL_S = 900, 7 * 86400
_CONTAINER_LISTS = ("containers", "initContainers")

_Json = dict[str, object]


class _Part(msgspec.Struct, frozen=True, rename="camel"):
    pass


class _PodTemplate(_Part, frozen=True):
    metadata: _Json = {}
    spec: _Json = {}

    def containers(self, field: str = "containers") -> list[_Json]:
        return msgspec.convert(self.spec.get(field) or [], list[_Json])


class _JobSpec(_Part, frozen=True):
    template: _PodTemplate = _PodTemplate()
    active_deadline_seconds: int = 0
    suspend: bool = False


class _JobTemplate(_Part, frozen=True):
    metadata: _Json = {}
    spec: _JobSpec = _JobSpec()


class _CronJobSpec(_Part, frozen=True):
    job_template: _JobTemplate = _JobTemplate()
    suspend: bool = False


class _Detail(_Part, frozen=True):
    """A condition, or the state of a container."""

    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""
    exit_code: int = 0


class _ContainerStatus(_Part, frozen=True):
    name: str = ""
    state: dict[str, _Detail] = {}


class _Status(_Part, frozen=True):
    """The status of a Job or a pod."""

    conditions: tuple[_Detail, ...] = ()
    phase: str = ""
    reason: str = ""
    container_statuses: tuple[_ContainerStatus, ...] = ()
    init_container_statuses: tuple[_ContainerStatus, ...] = ()


class CronJob(KubernetesObject, frozen=True):
    spec: _CronJobSpec = _CronJobSpec()

    def describe(self) -> InstalledHook:
        job = self.spec.job_template.spec
        role = (self.metadata.labels or {}).get(ROLE_LABEL, "")
        containers = [container for field in _CONTAINER_LISTS for container in job.template.containers(field)]
        commands = str([(container.get("command"), container.get("args")) for container in containers])
        problem = ""
        if not role:
            problem = f"its CronJob lacks the label {ROLE_LABEL}"
        elif not self.spec.suspend:
            problem = "its CronJob also runs on a schedule; set spec.suspend to true"
        elif "$(GTM_DEMOTE_OUTPUT)" in commands:
            problem = "Kubernetes pastes $(GTM_DEMOTE_OUTPUT) into its command; read the variable instead"
        pod_deadline_s = msgspec.convert(job.template.spec.get("activeDeadlineSeconds", 0), int)
        deadlines_s = filter(None, (job.active_deadline_seconds, pod_deadline_s))
        return InstalledHook(
            namespace=self.metadata.namespace,
            name=self.metadata.name,
            role=role,
            timeout_s=min(deadlines_s, default=DEFAULT_TIMEOUT_S),
            problem=problem,
        )


class Job(KubernetesObject, frozen=True):
    spec: _JobSpec = _JobSpec()
    status: _Status = _Status()

    @property
    def has_started(self) -> bool:
        return not self.spec.suspend or STARTED_ANNOTATION in (self.metadata.annotations or {})

    @property
    def ending(self) -> _Detail | None:
        """The condition Complete or Failed. Its pod may still be terminating."""
        conditions = (condition for condition in self.status.conditions if condition.status == "True")
        return next((condition for condition in conditions if condition.type in {"Complete", "Failed"}), None)

    @property
    def container_names(self) -> list[str]:
        return [str(container["name"]) for container in self.spec.template.containers()]

    @property
    def deadline_failure(self) -> str:
        return f"the hook exceeded its deadline of {self.spec.template.spec.get('activeDeadlineSeconds')} s"


class _PodMeta(Meta, frozen=True):
    deletion_timestamp: str | None = None


class Pod(KubernetesObject, frozen=True):
    metadata: _PodMeta = _PodMeta()
    status: _Status = _Status()

    def _states(self, state: str) -> dict[str, _Detail]:
        statuses = (*self.status.init_container_statuses, *self.status.container_statuses)
        return {status.name: status.state[state] for status in statuses if state in status.state}

    def has_ended(self, job: Job) -> bool:
        """Ignore injected sidecars, which may take long to exit or never do."""
        terminated = self._states("terminated").keys()
        return self.status.phase in {"Succeeded", "Failed"} or terminated >= set(job.container_names)

    def is_lost(self, job: Job) -> bool:
        """Return whether Kubernetes gave up on the pod without learning its exit code."""
        state = self._states("terminated").get(job.container_names[0])
        is_unknown = state is not None and state.reason == "ContainerStatusUnknown"
        return (is_unknown or job.container_names[0] in self._states("running")) and (
            self.status.reason != DEADLINE_EXCEEDED
        )

    def failure(self, job: Job) -> tuple[str, str]:
        """Return why an ended pod failed, or an empty string, and the container whose log matters."""
        terminated, first = self._states("terminated"), job.container_names[0]
        if self.status.reason == DEADLINE_EXCEEDED:
            return job.deadline_failure, first
        if self.status.reason or self.metadata.deletion_timestamp:  # a script can exit with 0 on SIGTERM
            return f"the hook's pod was stopped ({self.status.reason or 'deleted'})", first
        has_run = terminated.keys() >= set(job.container_names)
        # Sidecars that started before a failed init container are killed, so search from the end.
        for name in job.container_names if has_run else reversed(terminated):
            state = terminated[name]
            if state.exit_code:
                detail = state.message if state.reason == "StartError" else state.reason
                return f"container {name} exited with code {state.exit_code} ({detail})", name
        return "" if has_run else "the hook's pod failed before its containers started", first

    @property
    def container_error(self) -> str:
        for name, state in self._states("waiting").items():
            if state.reason not in {"", "ContainerCreating", "PodInitializing"}:
                return f"container {name}: {state.reason}: {state.message}"
        return ""

    @property
    def scheduling_error(self) -> str:
        return next((each.message for each in self.status.conditions if each.reason == "Unschedulable"), "")


def job_name(order: HookOrder) -> str:
    return f"{order.name[:40].replace('.', '-')}-{execution_id(order)}"


def suspended_job(cron_job: CronJob, order: HookOrder) -> _Json:
    """Return a Job that runs one pod once. The template's retry and parallelism settings are dropped."""
    source = cron_job.spec.job_template
    pod, timeout_s = source.spec.template, int(cron_job.describe().timeout_s)
    labels = {HOOK_LABEL: order.name, EXECUTION_LABEL: execution_id(order)}
    pod_spec = pod.spec | {"restartPolicy": "Never", "activeDeadlineSeconds": timeout_s}
    for field in _CONTAINER_LISTS:
        pod_spec[field] = [_container(container, field, order) for container in pod.containers(field)]
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": _metadata(source.metadata, labels) | {"name": job_name(order)},
        "spec": {
            "suspend": True,
            "backoffLimit": 0,
            "podReplacementPolicy": "Failed",
            "activeDeadlineSeconds": timeout_s + _JOB_DEADLINE_MARGIN_S,
            "ttlSecondsAfterFinished": _CHECK_TTL_S if order.role is HookRole.CHECK else _TTL_S,
            "template": {"metadata": _metadata(pod.metadata, labels), "spec": pod_spec},
        },
    }


def _metadata(template: _Json, labels: dict[str, str]) -> _Json:
    own_labels = msgspec.convert(template.get("labels") or {}, dict[str, str])
    return {"labels": own_labels | labels, "annotations": template.get("annotations") or {}}


def _container(template: _Json, field: str, order: HookOrder) -> _Json:
    variables = order.environment()
    # The kubelet expands $(NAME) in values, and turns $$ into $.
    added = [{"name": name, "value": value.replace("$", "$$")} for name, value in variables.items()]
    own = msgspec.convert(template.get("env") or [], list[_Json])
    container = template | {"env": [*added, *(entry for entry in own if entry["name"] not in variables)]}
    if (field, template.get("restartPolicy")) != ("initContainers", "Always"):
        container.pop("restartPolicy", None)
        container.pop("restartPolicyRules", None)
    return container
