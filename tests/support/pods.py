# SPDX-License-Identifier: Apache-2.0
"""Pods as network namespaces, with the real packet rules and a real injected sidecar.

Use them only inside `own_network`, which plays the node.
"""

import ctypes
import os
import subprocess
from contextlib import contextmanager

from gtm.model.interception import SIDECAR_UID
from gtm.xds.sidecar.bootstrap import render_sidecar_bootstrap, render_sidecar_secrets
from tests.support import network
from tests.support.envoy import Envoy, write_file

SKIP_REASON = network.SKIP_REASON or ("" if os.access("/usr/sbin/nft", os.X_OK) else "nft is not installed")
_OWN_NAMESPACE = "/proc/thread-self/ns/net"


def as_user(uid):
    """Return a command prefix. The user can still read and write the test's private directories."""
    return ("setpriv", f"--reuid={uid}", "--inh-caps=+dac_override", "--ambient-caps=+dac_override")


def run_ip(*commands):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def _enter(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace, 0):
        raise OSError(ctypes.get_errno(), "setns")


class Pod:
    """A network namespace whose default routes lead to the node."""

    def __init__(self, number, *, has_ipv4=True):
        self.ipv4, self.ipv6 = f"192.168.{number}.2", f"fd00:{number}::2"
        node_ipv4, node_ipv6, link = f"192.168.{number}.1", f"fd00:{number}::1", f"pod{number}"
        with network.own_network():
            run_ip("route del local 10.0.0.0/8 dev lo")
            self._namespace = os.open(_OWN_NAMESPACE, os.O_RDONLY)
        run_ip(
            f"link add {link} type veth peer name eth0 netns /proc/{os.getpid()}/fd/{self._namespace}",
            f"address add {node_ipv4}/24 dev {link}",
            f"address add {node_ipv6}/64 dev {link} nodad",
            f"link set {link} up",
        )
        with self.network():
            run_ip("link set eth0 up", f"address add {self.ipv6}/64 dev eth0 nodad")
            run_ip(f"route add ::/0 via {node_ipv6}")
            if has_ipv4:
                run_ip(f"address add {self.ipv4}/24 dev eth0", f"route add default via {node_ipv4}")

    @contextmanager
    def network(self):
        """The sockets and processes that this thread creates in the block belong to the pod."""
        previous = os.open(_OWN_NAMESPACE, os.O_RDONLY)
        try:
            _enter(self._namespace)
            yield
        finally:
            _enter(previous)
            os.close(previous)

    def close(self):
        os.close(self._namespace)


async def start_injected_sidecar(
    directory, options, *, token, trust_domain, bundle, agent, admin, cluster="eu", arguments=()
):
    """Start a sidecar in the current network namespace, as the sidecar's user."""
    token_path = write_file(directory / "token", token)
    secrets = render_sidecar_secrets(
        cluster=cluster, trust_domain=trust_domain, bundle_path=bundle, token_path=token_path
    )
    for name, text in secrets.items():
        write_file(directory / name, text)
    bootstrap = render_sidecar_bootstrap(
        node_id=directory.name,
        cluster=cluster,
        agent_address=agent,
        admin_address=admin,
        sds_files_directory=directory,
        options=options,
    )
    return await Envoy.start(directory, bootstrap, admin, *arguments, wrapper=as_user(SIDECAR_UID))
