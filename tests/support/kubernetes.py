# SPDX-License-Identifier: Apache-2.0
"""A real Kubernetes control plane for tests: API server and controller manager, with etcd, without kubelets.

async with EtcdCluster() as etcd, ControlPlane("eu", etcd.endpoints) as plane:
    await plane.kubectl("get", "nodes")

Pods do not run. A test that creates a pod writes its readiness and address into its status. Kubernetes
rejects loopback addresses there, so tests that call their pods run in their own network namespace.
"""

import asyncio
import json
import os
import re
import secrets
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

import aiohttp
import pytest
import yaml

from tests.support.etcd import scratch_dir
from tests.support.ports import free_port
from tests.support.waiting import until_answered

START_DEADLINE_S = 90.0
ADMIN = "admin"
_ROOT = Path(__file__).parents[2]
_GO_MOD = _ROOT / "tests" / "kubernetes" / "tools" / "go.mod"
_CONTROLLERS = "endpointslice,garbagecollector,namespace,deployment,replicaset,statefulset"
"""These controller names also work on older Kubernetes versions."""
_DIE_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()


def tool(name: str) -> str | None:
    """Find a binary in KUBEBUILDER_ASSETS, on the PATH, or in the cache of `make kubernetes-tools`."""
    version = re.search(r"k8s\.io/kubernetes (v\S+)", _GO_MOD.read_text())
    assert version
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    directories = [os.environ.get("KUBEBUILDER_ASSETS", ""), os.environ["PATH"]]
    directories.append(str(cache / "gtm" / f"kubernetes-{version[1]}" / "bin"))
    return shutil.which(name, path=os.pathsep.join(directory for directory in directories if directory))


def needs(*names: str) -> pytest.MarkDecorator:
    """Return a mark that skips tests if one of these binaries is missing."""
    missing = ", ".join(name for name in names if not tool(name))
    return pytest.mark.skipif(bool(missing), reason=f"no {missing}: make kubernetes-tools")


class ControlPlane:
    """One cluster's control plane. `name` separates clusters in one etcd. `tokens` authenticate the users."""

    def __init__(
        self,
        name: str,
        etcd: Sequence[str],
        users: Sequence[str] = (),
        *,
        flags: Sequence[str] = (),
        controllers: bool = True,
    ) -> None:
        self.name = name
        self._flags = tuple(flags)
        self._with_controllers = controllers
        self._etcd = tuple(etcd)
        self.tokens = {user: secrets.token_hex(16) for user in (ADMIN, *users)}
        self.port = free_port()
        self.directory = Path()
        self._server: asyncio.subprocess.Process | None = None
        self._controllers: asyncio.subprocess.Process | None = None

    @property
    def url(self) -> str:
        """The API server's URL."""
        return f"https://127.0.0.1:{self.port}"

    async def __aenter__(self) -> Self:
        self.directory = scratch_dir(f"kubernetes-{self.name}")
        lines = [
            f'{token},{user},{user},"{"system:masters" if user == ADMIN else "tests"}"'
            for user, token in self.tokens.items()
        ]
        (self.directory / "tokens.csv").write_text("\n".join(lines) + "\n")
        process = await asyncio.create_subprocess_exec(
            "openssl",
            "genrsa",
            "-out",
            str(self.directory / "accounts.key"),
            "2048",
            stderr=asyncio.subprocess.DEVNULL,
        )
        assert await process.wait() == 0
        try:
            await self.start()
            if self._with_controllers:
                self._controllers = await self._run("kube-controller-manager", self._controller_arguments())
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        for process in (self._controllers, self._server):
            await _kill(process)
        shutil.rmtree(self.directory, ignore_errors=True)

    async def start(self) -> None:
        """Start the API server (again) and wait until it is ready."""
        self._server = await self._run("kube-apiserver", self._server_arguments())
        headers = {"authorization": f"Bearer {self.tokens[ADMIN]}"}
        async with aiohttp.ClientSession(headers=headers) as http:

            async def ready() -> bool:
                assert self._server
                if self._server.returncode is not None:
                    raise RuntimeError(f"kube-apiserver ended: {self.log('kube-apiserver')[-2000:]}")
                try:
                    async with http.get(f"{self.url}/readyz", ssl=False) as response:
                        return response.status == 200
                except aiohttp.ClientError:
                    return False

            await until_answered(ready, START_DEADLINE_S)

    async def kill(self) -> None:
        """Kill the API server with SIGKILL. `start` restarts it with its data."""
        await _kill(self._server)

    def log(self, program: str) -> str:
        """Return a program's log."""
        return (self.directory / f"{program}.log").read_text()

    def kubeconfig(self, user: str = ADMIN) -> Path:
        """Write a kubeconfig for `user` and return its path."""
        path = self.directory / f"{user}.kubeconfig"
        content = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [
                {"name": self.name, "cluster": {"server": self.url, "certificate-authority": self._ca}}
            ],
            "users": [{"name": user, "user": {"token": self.tokens[user]}}],
            "contexts": [{"name": self.name, "context": {"cluster": self.name, "user": user}}],
            "current-context": self.name,
        }
        path.write_text(yaml.safe_dump(content))
        return path

    async def kubectl(self, *arguments: str, stdin: str = "", user: str = ADMIN) -> str:
        """Run kubectl and return its output. Raises RuntimeError with its error message."""
        process = await asyncio.create_subprocess_exec(
            tool("kubectl") or "kubectl",
            f"--kubeconfig={self.kubeconfig(user)}",
            f"--cache-dir={self.directory / 'cache'}",
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        output, stderr = await process.communicate(stdin.encode())
        if process.returncode:
            raise RuntimeError(f"kubectl {' '.join(arguments)}: {stderr.decode().strip()}")
        return output.decode()

    async def version(self) -> str:
        """Return the Kubernetes version, in the format of `helm template --kube-version`."""
        return str(json.loads(await self.kubectl("get", "--raw", "/version"))["gitVersion"])

    async def apply(self, *objects: dict[str, Any]) -> None:
        """Create or change objects."""
        await self.kubectl(
            "apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        )

    @property
    def _ca(self) -> str:
        return str(self.directory / "certificates" / "apiserver.crt")

    def _server_arguments(self) -> list[str]:
        return [
            f"--etcd-servers={','.join(f'http://{endpoint}' for endpoint in self._etcd)}",
            f"--etcd-prefix=/kubernetes/{self.name}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={self.port}",
            f"--cert-dir={self.directory / 'certificates'}",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/16",
            f"--service-account-issuer=https://{self.name}.test",
            f"--service-account-key-file={self.directory / 'accounts.key'}",
            f"--service-account-signing-key-file={self.directory / 'accounts.key'}",
            f"--token-auth-file={self.directory / 'tokens.csv'}",
            "--authorization-mode=RBAC",
            "--disable-admission-plugins=ServiceAccount",
            *self._flags,
        ]

    def _controller_arguments(self) -> list[str]:
        return [
            f"--kubeconfig={self.kubeconfig()}",
            f"--controllers={_CONTROLLERS}",
            "--leader-elect=false",
            "--secure-port=0",
            f"--service-account-private-key-file={self.directory / 'accounts.key'}",
            "--min-resync-period=1h",
        ]

    async def _run(self, program: str, arguments: Sequence[str]) -> asyncio.subprocess.Process:
        path = tool(program)
        assert path, f"no {program}: make kubernetes-tools"
        with (self.directory / f"{program}.log").open("ab") as log:
            return await asyncio.create_subprocess_exec(
                *_DIE_WITH_PARENT, path, *arguments, stdin=asyncio.subprocess.DEVNULL, stdout=log, stderr=log
            )


async def _kill(process: asyncio.subprocess.Process | None) -> None:
    if process and process.returncode is None:
        process.kill()
        await process.wait()
