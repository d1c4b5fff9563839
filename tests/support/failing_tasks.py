# SPDX-License-Identifier: Apache-2.0
"""Makes the real tasks of a supervisor raise on demand."""

import asyncio
from collections import Counter, defaultdict
from dataclasses import replace

from gtm.runtime.waiting import cancel_and_wait
from tests.support.waiting import until


class FailingTasks:
    """Wraps each task that `supervisor` starts from now on."""

    def __init__(self, supervisor):
        self.running, self.starts = set(), Counter()
        self._triggers = defaultdict(asyncio.Event)
        start = supervisor.start
        supervisor.start = lambda task: start(replace(task, run=lambda: self._run(task)))

    async def _run(self, task):
        trigger = self._triggers[task.name]
        work, triggered = asyncio.ensure_future(task.run()), asyncio.create_task(trigger.wait())
        self.running.add(task.name)
        self.starts[task.name] += 1
        try:
            await asyncio.wait([work, triggered], return_when=asyncio.FIRST_COMPLETED)
            if work.done():
                return work.result()
            trigger.clear()
            raise RuntimeError("injected")
        finally:
            self.running.discard(task.name)
            await cancel_and_wait(work, triggered)

    def interrupt(self, name):
        """Interrupt a task wherever it waits, and raise in its place."""
        self._triggers[name].set()

    async def fail(self, name):
        """Interrupt a task, and wait for its restart."""
        starts = self.starts[name]
        self.interrupt(name)
        await until(lambda: self.starts[name] > starts)
