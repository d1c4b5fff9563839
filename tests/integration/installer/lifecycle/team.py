# SPDX-License-Identifier: Apache-2.0
"""What a reader of the guide has: a shell, a Git repository, clusters that sync it, and a client."""

import asyncio
import itertools
import os
import re
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from tests.architecture.tree import ROOT
from tests.integration.dns_guides.shell import Guide
from tests.integration.installer.lifecycle import streams
from tests.integration.installer.lifecycle.client import Client
from tests.integration.installer.lifecycle.clusters import Cluster
from tests.integration.installer.lifecycle.containers import ENVIRONMENT
from tests.integration.installer.lifecycle.gitops import Controller
from tests.support.command import finish
from tests.support.etcd import EtcdCluster
from tests.support.kubernetes import tool
from tests.support.network import own_network
from tests.support.waiting import until_answered

_DEADLINE_S = 600
_KUBECTL = """#!/bin/bash
for word; do
    case $word in exec | port-forward) exec {python} -I -S {streams} {directory} "$@" ;; esac
done
exec {kubectl} "$@"
"""
_ASKS = re.compile(r"^gtm (fleet apply|takeover|rejoin)(?!.*--render)", re.MULTILINE)


@asynccontextmanager
async def team_with_clusters(directory, names):
    async with AsyncExitStack() as stack:
        stack.enter_context(own_network())
        _route_between_pods()
        etcd = await stack.enter_async_context(EtcdCluster())
        session = await stack.enter_async_context(aiohttp.ClientSession())
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        team = Team(directory, etcd, session, tasks)
        stack.push_async_callback(team.close)
        await team.run(
            f"git init --quiet --bare {team.remote} && git clone --quiet {team.remote} .\n"
            "git config user.name Operator && git config user.email operator@example.com"
        )
        await asyncio.gather(*map(team.create_cluster, names))
        tasks.create_task(team.client.run())
        yield team


def _route_between_pods():
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


class Team:
    def __init__(self, directory, etcd, session, tasks):
        self.guide, self.client = Guide("docs/start/git.md"), Client(session)
        self.repository, self.remote = directory / "repository", directory / "remote.git"
        self.clusters, self.controllers, self.public_names = {}, {}, {}
        self._directory, self._etcd, self._session, self._tasks = directory, etcd, session, tasks
        self._numbers = itertools.count(1)
        self.repository.mkdir()
        kubectl = directory / "bin" / "kubectl"
        kubectl.parent.mkdir()
        kubectl.write_text(
            _KUBECTL.format(
                python=sys.executable, streams=streams.__file__, directory=directory, kubectl=tool("kubectl")
            )
        )
        kubectl.chmod(0o700)
        self.environment = ENVIRONMENT | {
            "PATH": os.pathsep.join(
                [str(kubectl.parent), os.path.dirname(tool("helm")), ENVIRONMENT["PATH"]]
            ),
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "kubeconfig"),
            "GTM_SOURCE": str(ROOT),
        }

    async def create_cluster(self, name):
        cluster = Cluster(
            name, next(self._numbers), self._directory, self._etcd, self._session, self.public_names
        )
        self.clusters[name], self.controllers[name] = cluster, Controller(cluster, self.remote, self.run)
        await cluster.start(self._tasks)
        cluster.add_context(self._directory / "kubeconfig")

    async def close(self):
        self.client.is_finished = True
        self.client.hosts.clear()
        await asyncio.gather(*(cluster.switch_off() for cluster in self.clusters.values()))

    async def run(self, script, *, check=True):
        """Run a script in the repository, agree to its prompts, and return its output."""
        process = await asyncio.create_subprocess_exec(
            *("bash", "-e", "-o", "pipefail", "-c", _ASKS.sub(r"\g<0> --yes", script)),
            cwd=self.repository,
            env=self.environment,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        ran = await finish(process, timeout_s=_DEADLINE_S)
        with (self._directory / "shell.log").open("a") as log:
            log.write(f"$ {script}\n{ran.out}{ran.err}\n")
        assert ran.code == 0 or not check, f"{script}\nexited with {ran.code}:\n{ran.out}{ran.err}"
        return ran.out if check else f"{ran.out}{ran.err}exit code {ran.code}"

    async def follow(self, text):
        """Run the guide's code block that contains this text."""
        return await self.run(self.guide.block(text))

    def write(self, name, text):
        (self.repository / name).parent.mkdir(parents=True, exist_ok=True)
        (self.repository / name).write_text(text)

    def read(self, name):
        return (self.repository / name).read_text()

    def replace(self, name, old, new):
        assert old in self.read(name), f"{name} has no {old!r}"
        self.write(name, self.read(name).replace(old, new))

    async def commit(self, *cluster_names):
        """Commit all changes, and advance these clusters in turn."""
        await self.run("git add --all && git commit --allow-empty --message Change && git push")
        for name in cluster_names:
            await self.controllers[name].sync()

    async def until(self, expected, observe, is_right):
        """Return the first observation that is right. A wrong answer to the client ends the wait."""
        seen = [None]

        async def look():
            assert not self.client.wrong_answers, f"while waiting for {expected}"
            seen[0] = await observe()
            return is_right(seen[0])

        try:
            await until_answered(look, _DEADLINE_S, pause_s=1)
        except TimeoutError:
            pytest.fail(f"expected {expected}, but saw {seen[0]}\nThe pods' logs are in {self._directory}.")
        return seen[0]

    async def until_output(self, script, pattern):
        output = await self.until(pattern, lambda: self.run(script, check=False), re.compile(pattern).search)
        return re.search(pattern, output)

    async def until_rolled_out(self, name):
        async def unfinished():
            return [
                workload["metadata"]["name"]
                for plural in ("statefulsets", "deployments")
                for workload in await self.clusters[name].list(f"apis/apps/v1/{plural}")
                if not _is_rolled_out(workload)
            ]

        await self.until(f"ready pods in {name}", unfinished, lambda names: not names)

    async def until_answers(self, host, *cluster_names):
        """Wait until the client's last answers have all of these clusters, and nothing else."""
        expected = {self.clusters[name].ingress.address for name in cluster_names}

        async def sample():
            if host in self.client.hosts:
                return set(self.client.recent[host])
            return {answer for _ in range(20) for answer in await self.client.resolve(host)}

        await self.until(f"{host} at {expected}", sample, expected.__eq__)


def _is_rolled_out(workload):
    status, replicas = workload["status"], workload["spec"]["replicas"]
    counts = {status.get(field, 0) for field in ("replicas", "updatedReplicas", "readyReplicas")}
    return status.get("observedGeneration") == workload["metadata"]["generation"] and counts == {replicas}
