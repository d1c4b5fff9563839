# SPDX-License-Identifier: Apache-2.0
"""Runs a pod's containers with their own network and root directory, so that no path or port changes.

Every image is this machine's file system. The image's name selects the entry point.
"""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path

from tests.architecture.tree import ROOT
from tests.support.helm import expand

_ENTRY_POINTS = {
    "gtm-manager": ["gtm"],
    "gtm-cluster-agent": ["gtm-agent"],
    "web": [sys.executable, "-I", "-m", "http.server", "8080"],
}
_PRIVATE = {"etc", "var", "run"}
_ENTER = 'mount --rbind / "$0/host" && exec chroot "$0" "$@"'
ENVIRONMENT = {
    "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"], "/usr/sbin"]),
    "PYTHONPATH": os.pathsep.join([str(ROOT), str(ROOT / "cluster-agents")]),
}


class Sandbox:
    """One pod's root directory and its current process."""

    def __init__(self, root, network, hosts_file, log):
        self.root, self.network, self.log = root, network, log
        self.process = None
        for name in ("host", *_PRIVATE):
            (root / name).mkdir(parents=True)
        for name in {*os.listdir("/"), "etc/alternatives", "etc/ld.so.cache", "etc/passwd"} - _PRIVATE:
            if name != "host":
                self.link(name, f"/{name}")
        self.link("etc/hosts", hosts_file)
        self.write("etc/nsswitch.conf", b"hosts: files\n")

    def link(self, path, host_path):
        link = self.root / path.lstrip("/")
        link.parent.mkdir(parents=True, exist_ok=True)
        if not link.is_symlink():
            link.symlink_to(f"/host{host_path}")

    def make_directory(self, path):
        directory = self.root / path.lstrip("/")
        if not directory.is_symlink():  # All pods share /tmp, which may hold the checkout.
            directory.mkdir(parents=True, exist_ok=True)

    def write(self, path, content):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        file.chmod(0o600)

    def start(self, container, variables):
        image = container["image"].rpartition("/")[2].partition(":")[0]
        command = [*(container.get("command") or _ENTRY_POINTS[image]), *container.get("args", ())]
        command = [_for_this_etcd(expand(part, variables)) for part in command]
        with self.network.network(), self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [
                    "setpriv",
                    "--pdeathsig=KILL",
                    "unshare",
                    "--mount",
                    "sh",
                    "-c",
                    _ENTER,
                    self.root,
                    *command,
                ],
                env=ENVIRONMENT | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """End every process of the container. DNS workers have their own process groups."""
        if self.process:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            for process in Path("/proc").glob("[0-9]*"):
                with suppress(OSError):
                    if (process / "root").samefile(self.root):
                        os.kill(int(process.name), signal.SIGKILL)
            self.process = None


def probe_path(container):
    path = container["readinessProbe"]["httpGet"]["path"]
    return "/health" if container["name"] == "etcd" and _is_older_etcd() else path


def _for_this_etcd(argument):
    is_renamed = argument == "--peer-skip-client-san-verification" and _is_older_etcd()
    return f"--experimental{argument[1:]}" if is_renamed else argument


@cache
def _is_older_etcd():
    return subprocess.check_output(["etcd", "--version"], text=True).split()[2].startswith(("3.4.", "3.5."))
