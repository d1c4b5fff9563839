# SPDX-License-Identifier: Apache-2.0
"""Installs the nftables rules that redirect a pod's TCP connections to its sidecar, for IPv4 and IPv6.

The rules replace their own table in one transaction, so the init container can run again.

The sidecar has no privilege to change the rules. Instead, it announces the inbound ports that it needs by
dialling reserved loopback addresses, which the rules record in sets. Without announcements, all ports are
captured, so a stopped sidecar never opens a port that has a policy.
"""

import socket
import subprocess
from collections.abc import Iterable, Iterator
from ipaddress import ip_network

from gtm.model.errors import ConfigError
from gtm.model.interception import (
    ANNOUNCE_INTERVAL_S,
    DENY_ALL_ADDRESS,
    INBOUND_CAPTURE_PORT,
    OPEN_PORTS_NETWORK,
    OUTBOUND_CAPTURE_PORT,
    PROTECTED_PORTS_NETWORK,
    PROXIED_PORTS_NETWORK,
    SIDECAR_ALIVE_ADDRESS,
    SIDECAR_UID,
    CaptureRules,
)

_MAX_PORT = 65535
_ALIVE_S = 5 * ANNOUNCE_INTERVAL_S
_PORT_S = _ALIVE_S + 3 * ANNOUNCE_INTERVAL_S
"""Ports must expire after the sidecar's sign of life."""
_DESTINATION_PORT, _ADDRESS_INDEX = "@th,16,16", "@nh,144,16"
"""The TCP destination port, and the IPv4 destination's last 16 bits. As raw fields, they have one type."""
_SETS = {
    "proxied": (_DESTINATION_PORT, _PORT_S),
    "protected": (_DESTINATION_PORT, _PORT_S),
    "open": (_DESTINATION_PORT, _PORT_S),
    "deny_all": ("meta l4proto", _PORT_S),
    "alive": ("meta l4proto", _ALIVE_S),
}


def install_nftables_rules(rules: CaptureRules) -> None:
    """Install the rules in the current network namespace. Raises ConfigError if that fails."""
    script = render_nftables_rules(rules)
    try:
        subprocess.run(["/usr/sbin/nft", "-f", "-"], input=script, text=True, capture_output=True, check=True)
    except OSError as error:
        raise ConfigError([f"Cannot run nft: {error}. The image needs the nftables package."]) from error
    except subprocess.CalledProcessError as error:
        fix = "The container needs NET_ADMIN, and the node needs Linux 5.2 or later with nftables."
        raise ConfigError([f"Cannot install the packet rules. {fix}", error.stderr.strip()]) from error


def ip_families() -> str:
    """Return the IP families in which the sidecar can listen, as the value of its `intercept` option."""
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return "ipv4"
    return "ipv4,ipv6"


def render_nftables_rules(rules: CaptureRules) -> str:
    """Return the script for `nft -f`. Raises ConfigError for an invalid port or network."""
    redirect = f"meta l4proto tcp redirect to :{OUTBOUND_CAPTURE_PORT}"
    capture_ports = f"{OUTBOUND_CAPTURE_PORT}, {INBOUND_CAPTURE_PORT}"
    from_sidecar = f"tcp dport {OUTBOUND_CAPTURE_PORT} meta skuid {SIDECAR_UID} ip daddr"
    unless_open = f"meta l4proto tcp meta l4proto @deny_all {_DESTINATION_PORT} != @open"
    chains = {
        "outbound": [
            "type nat hook output priority -100",
            f"meta skuid {SIDECAR_UID} return",
            "fib daddr type local return",
            *_skip_ports(rules.excluded_outbound_ports),
            *_match_networks(rules.excluded_outbound_networks, "return"),
            *_match_networks(rules.included_outbound_networks or ("0.0.0.0/0", "::/0"), redirect),
        ],
        "inbound": [
            "type nat hook prerouting priority -100",
            "fib daddr type != local return",
            *_skip_ports(rules.excluded_inbound_ports),
            f"{unless_open} redirect to :{INBOUND_CAPTURE_PORT}",
            f"meta l4proto @alive {_DESTINATION_PORT} != @proxied return",
            f"meta l4proto tcp redirect to :{INBOUND_CAPTURE_PORT}",
        ],
        "announcements": [
            "type filter hook output priority 0",
            f"{from_sidecar} {PROXIED_PORTS_NETWORK} update @proxied {{ {_ADDRESS_INDEX} }}",
            f"{from_sidecar} {PROTECTED_PORTS_NETWORK} update @protected {{ {_ADDRESS_INDEX} }}",
            f"{from_sidecar} {OPEN_PORTS_NETWORK} update @open {{ {_ADDRESS_INDEX} }}",
            f"{from_sidecar} {DENY_ALL_ADDRESS} update @deny_all {{ meta l4proto }}",
            f"{from_sidecar} {SIDECAR_ALIVE_ADDRESS} update @alive {{ meta l4proto }}",
        ],
        # A connection that began before its port had a policy would otherwise bypass the policy.
        "unchecked": [
            "type filter hook input priority 0",
            "iif lo return",
            "ct status dnat return",
            "ct direction reply return",
            *_skip_ports(rules.excluded_inbound_ports),
            f"ct state new,established meta l4proto tcp {_DESTINATION_PORT} @protected reject with tcp reset",
            f"ct state new,established {unless_open} reject with tcp reset",
        ],
        # The sidecar would forward a connection that is addressed to a capture port to itself, without end.
        "loops": [
            "type filter hook input priority 0",
            "ct status dnat return",
            f"ct state new tcp dport {{ {capture_ports} }} reject with tcp reset",
        ],
    }
    lines = ["add table inet gtm", "delete table inet gtm", "table inet gtm {"]
    for name, (key, timeout_s) in _SETS.items():
        lines.append(
            f"  set {name} {{ typeof {key}; size 4096; flags dynamic,timeout; timeout {timeout_s}s; }}"
        )
    for name, statements in chains.items():
        lines += [f"  chain {name} {{", *(f"    {statement};" for statement in statements), "  }"]
    return "\n".join([*lines, "}", ""])


def _skip_ports(ports: Iterable[int]) -> Iterator[str]:
    for port in ports:
        if not 0 < port <= _MAX_PORT:
            raise ConfigError([f"The excluded port {port} must be between 1 and {_MAX_PORT}."])
        yield f"tcp dport {port} return"


def _match_networks(cidrs: Iterable[str], nft_action: str) -> Iterator[str]:
    for text in cidrs:
        try:
            network = ip_network(text, strict=False)
        except ValueError:
            network = None
        # Python accepts any text as an IPv6 zone, and nft would parse that text as rules.
        if network is None or "%" in text:
            raise ConfigError([f"{text!r} must be an IP address or a network such as 10.0.0.0/8."])
        yield f"{'ip6' if ':' in text else 'ip'} daddr {network} {nft_action}"
