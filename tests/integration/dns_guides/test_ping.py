# SPDX-License-Identifier: Apache-2.0
"""Ping checks of an unprivileged `gtm up`. The sysctls change only in the test's network namespace."""

from tests.integration.dns_guides.shell import Guide, needs
from tests.support.standalone import zone

pytestmark = needs("dig")

SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: %s}
spec:
  hosts: [%s.shop.test]
  routing: {strategy: failover, order: [primary, standby], ramp: {step: 100%%, every: 1s}}
  targets:
    - {cluster: primary, address: "%s1"}
    - {cluster: standby, address: "%s2", check: false}
  healthCheck: {protocol: ICMP, interval: 200ms, timeout: 500ms, fall: 2}
---
"""
SERVICES = [SERVICE % (name, name, net, net) for name, net in (("v4", "10.0.0."), ("v6", "2001:db8::"))]
MANIFEST = zone() + "".join(SERVICES)
ANSWERS = "dig +short -p 5300 @127.0.0.1 v4.shop.test A v6.shop.test AAAA"
PRIMARIES, STANDBYS = "10.0.0.1\n2001:db8::1\n", "10.0.0.2\n2001:db8::2\n"
ADD_IPV6 = "ip address add 2001:db8::1 dev lo nodad"
STATUS = "gtm status -o json || true"
GROUP_RANGE = Guide("docs/routing/health-checks.md").inline("ping_group_range = ").partition(" = ")[2]
ALLOW_PING = f"echo {GROUP_RANGE} > /proc/sys/net/ipv4/ping_group_range"


def unprivileged_gtm_up(shell, *flags, capabilities=""):
    """CAP_DAC_OVERRIDE gives the user access to root's checkout and files. It has no effect on sockets."""
    capabilities = f"+dac_override{capabilities}"
    user = (
        "--reuid 65534 --regid 65534 --clear-groups --pdeathsig TERM --securebits +no_setuid_fixup"
        f" --inh-caps {capabilities} --ambient-caps {capabilities}"
    )
    shell.environment["PYTHONDONTWRITEBYTECODE"] = "1"
    return shell.gtm_up(f"setpriv {user} gtm up {' '.join(flags)}", "gtm", MANIFEST)


async def ignore_pings(shell, ignore):
    files = "/proc/sys/net/ipv4/icmp_echo_ignore_all /proc/sys/net/ipv6/icmp/echo_ignore_all"
    await shell.output(f"echo {int(ignore)} | tee {files}")


async def fail_over_and_back(shell):
    await ignore_pings(shell, True)
    await shell.until_output(ANSWERS, STANDBYS)
    await shell.until_output("gtm explain shop/v4", "timeout after 0.5s")
    await ignore_pings(shell, False)
    await shell.until_output(ANSWERS, PRIMARIES)


async def test_a_forbidden_ping_fails_no_target_and_works_once_the_sysctl_allows_it(shell):
    await shell.output(ADD_IPV6)
    async with unprivileged_gtm_up(shell):
        error = "and 1 more: ping is not permitted; add group 65534 to the sysctl net.ipv4.ping_group_range"
        await shell.until_output(STATUS, error)
        await shell.until_output(ANSWERS, PRIMARIES)
        assert "target_health_changed" not in shell.path("gtm/log").read_text()

        await shell.output(ALLOW_PING)
        await shell.until_output("gtm status")
        await fail_over_and_back(shell)


async def test_ping_uses_a_raw_socket_if_ping_sockets_are_forbidden(shell):
    await shell.output(ADD_IPV6)
    async with unprivileged_gtm_up(shell, capabilities=",+net_raw"):
        await fail_over_and_back(shell)


async def test_no_ping_is_sent_outside_the_allowed_networks_or_without_an_ipv6_route(shell):
    await shell.output(ALLOW_PING)
    async with unprivileged_gtm_up(shell, "--allow-network 2001:db8::/32"):
        await shell.until_output(STATUS, "shop/v4 and 1 more: address is outside checks.allowed_networks")
        await shell.until_output("cat gtm/log", "no IPv6 route")
        await shell.until_output(ANSWERS, PRIMARIES)
        assert await shell.output("nstat -asz IcmpOutEchos | awk '/Icmp/ {print $2}'") == "0\n"
