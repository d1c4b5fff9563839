# SPDX-License-Identifier: Apache-2.0
"""The database guide's recovery plan in a lab, with PostgreSQL, the shipped hooks and a web tier."""

import shlex
from contextlib import asynccontextmanager, suppress
from copy import deepcopy

import msgspec
import yaml

from gtm.api.recovery_client import RecoveryClient
from gtm.lab.hooks import install_hook
from gtm.lab.process import LAB_ID_VARIABLE
from gtm.model.errors import GtmError
from gtm.recovery.plans.run.messages import RecoveryProgress
from tests.database import guide
from tests.database.fleet import DatabaseLab, replicated_postgres
from tests.database.writers import CREATE_TABLE, pooled_writers
from tests.support.postgres_hooks import postgres_hooks
from tests.support.waiting import until_answered

_HOOK = """
echo "start {name} {site} $(date +%s.%N)" >>{directory}/hooks.log
while [ -e {directory}/{name}.hold ]; do sleep 0.1; done
{script}
code=$?
echo "end {name} {site} $(date +%s.%N)" >>{directory}/hooks.log
exit $code
"""


class Application:
    def __init__(self, lab, api, servers, writers):
        self.lab, self.api, self.servers, self.writers = lab, api, servers, writers
        self.hook_log = lab.directory / "hooks.log"

    def hold_file(self, hook):
        """While this file exists, the hook waits after it has started."""
        return self.lab.directory / f"{hook}.hold"

    def hook_events(self, kind):
        """Return the name, site and time of each "start" or "end", as the hooks themselves logged it."""
        lines = map(str.split, self.hook_log.read_text().splitlines())
        return [(name, site, float(at)) for event, name, site, at in lines if event == kind]

    async def start_move(self, target):
        (line,) = (line for line in guide.MOVE_COMMANDS if f"--to {target}" in line)
        return await self.lab.command.start(*shlex.split(line)[1:])

    async def wait_for(self, path, condition):
        """Return the first API response that meets the condition."""
        response = None

        async def is_met():
            nonlocal response
            with suppress(GtmError):
                response = await self.api.get(path)
                return condition(response)

        try:
            await until_answered(is_met, pause_s=0.2)
        except TimeoutError:
            raise AssertionError(f"{path} stays at {response}") from None
        return response

    async def wait_for_run(self, condition):
        def run_of(response):
            return msgspec.convert(response, RecoveryProgress).run

        return run_of(await self.wait_for("recovery-runs/shop/shop", lambda body: condition(run_of(body))))

    async def wait_until_ready(self, primary):
        """Wait for writes at the primary and a passed check of its standby, and clear the hooks' log."""
        await self.writers.reach(self.servers[primary])
        await self.wait_for("recovery", lambda body: [plan["state"] for plan in body["plans"]] == ["ready"])
        self.hook_log.write_text("")


def _install_plan(lab, hooks):
    directory = shlex.quote(str(lab.directory))
    roles = {"scale-up": "run", "smoke-test": "run"}
    roles |= {f"db-{role}": role for role in ("check", "demote", "promote")}
    for site in hooks.servers:
        for name, role in roles.items():
            script = "true" if role == "run" else hooks.shell_script(site, role)
            # The lab kills every process that has its ID, but a restarted server must stop cleanly.
            script = f"unset {LAB_ID_VARIABLE}; {script}"
            logged = _HOOK.format(name=name, site=site, directory=directory, script=script)
            install_hook(lab.paths.hooks(site), "shop", name, role, logged)
    plan = deepcopy(guide.PLAN)
    plan["spec"]["steps"] = [
        {"run": {"hook": "scale-up"}},
        *plan["spec"]["steps"],
        {"move": {"services": ["web"]}},
        {"run": {"hook": "smoke-test"}},
    ]
    (lab.directory / "plan.yaml").write_text(yaml.safe_dump(plan))


@asynccontextmanager
async def running_application(directory):
    """Yield the application in eu, with pooled writers at every gateway."""
    lab = DatabaseLab(directory, "manual")
    apply_plan, show_status = guide.PLAN_COMMANDS
    async with replicated_postgres(lab) as servers, postgres_hooks(servers) as hooks:
        await servers["eu"].query(CREATE_TABLE)
        await servers["eu"].query("select pg_reload_conf()")  # db-demote needs primary_conninfo.
        async with lab, lab.client() as api:
            _install_plan(lab, hooks)
            for command in (*guide.OPENING_COMMANDS, apply_plan):
                await lab.run(command)
            async with pooled_writers(lab.gateway_addresses, lab.gateway_port) as writers:
                application = Application(lab, api, servers, writers)
                try:
                    await application.wait_until_ready("eu")
                    await lab.run(show_status)
                    yield application
                except Exception as error:
                    error.add_note(f"The lab's logs are in {await lab.keep_logs()}")
                    with suppress(GtmError):
                        error.add_note(await RecoveryClient(api, "shop/shop").log_tail())
                    raise
