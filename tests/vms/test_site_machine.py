# SPDX-License-Identifier: Apache-2.0
"""`gtm site init`, `apply`, `prometheus` and `leave`, under the real systemd."""

import json
import re
import shutil
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

from gtm import __version__
from tests.vms.sites import (
    HOST,
    MARKS,
    NEXT_RELEASE,
    build_fleet,
    init_command,
    run,
    serve_web,
    site_machines,
    soon,
    web_request,
)

pytestmark = MARKS
DAEMONS = ("signer", "etcd", "manager", "dns", "agent", "gateway")
DENY_ADMIN = {
    "apiVersion": "security.istio.io/v1",
    "kind": "AuthorizationPolicy",
    "metadata": {"namespace": "shop", "name": "admin"},
    "spec": {"action": "DENY", "rules": [{"to": [{"operation": {"paths": ["/admin*"]}}]}]},
}


async def pids(vm):
    output = await vm.run(f"systemctl show --property MainPID --value gtm-{{{','.join(DAEMONS)}}}")
    found = dict(zip(DAEMONS, output.split(), strict=True))
    assert "0" not in found.values()
    return found


async def restarted_by(vm, script):
    before = await pids(vm)
    output = await run(vm, script)
    return {name for name, pid in (await pids(vm)).items() if pid != before[name]}, output


async def rejected(vm, script):
    code, output = await vm.attempt(script)
    assert code, output
    assert "Traceback" not in output
    return output


def with_settings(text):
    """Apply the first site.yaml with one more line."""
    return f"cd /etc/gtm; cp -n site.yaml ~; (cat ~/site.yaml; echo '{text}') > site.yaml; gtm site apply"


async def test_root_needs_no_login_and_repeated_commands_change_nothing(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        await run(eu, f"SUDO_USER=al.b gtm server add shop/web {eu.address}:5432 --cluster eu")
        assert "al.b" in await run(eu, "gtm audit")
        assert eu.address in await run(eu, f"gtm dns query {HOST}")
        await run(eu, "gtm get Cluster --break-glass")
        assert "nothing to change" in await run(eu, "gtm bootstrap add-agent eu")
        assert "as root" in await rejected(
            eu, "setpriv --reuid=nobody --regid=nogroup --clear-groups env -C / HOME=/ gtm status"
        )
        assert not list(eu.path("/run").glob("gtm-operator-*"))
        await run(eu, "systemctl start gtm-renewal")
        assert (await restarted_by(eu, init_command(eu) + "\ngtm site apply"))[0] == set()


async def test_a_site_survives_a_reboot_and_leaves(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        await eu.power_off()
        await eu.boot()
        await soon(eu, web_request(eu), "served by eu")
        await soon(eu, "gtm status", "etcd ok")
        assert "gtm" not in await run(eu, "systemctl --failed")

        await eu.run("echo mine > /etc/gtm/certificate.pem")
        assert "--yes" in await rejected(eu, "gtm site leave")
        await run(eu, "gtm site leave --yes")
        assert (
            await eu.run("find /etc/gtm /var/lib/gtm* /etc/systemd/system/gtm* -type f 2>/dev/null || true")
            == "/etc/gtm/certificate.pem\n"
        )
        assert "gtm-" not in await run(eu, "systemctl list-units --state=active")


async def test_registered_servers_survive_a_restart_of_the_agent_without_etcd(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        # A new Envoy has only the endpoints that the new agent gives it.
        await eu.run("systemctl stop gtm-{etcd,manager,agent,gateway}; systemctl start gtm-{agent,gateway}")
        await soon(eu, web_request(eu), "served by eu")
        assert "active" not in (await eu.attempt("systemctl is-active gtm-{etcd,manager}"))[1].split()


async def test_init_names_its_obstacles_and_finishes_after_interruptions(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await eu.run("sed -i 's/listen 5432/listen 80/' /etc/application.conf; systemctl restart application")
        await soon(eu, f"curl -s {eu.address}", "served by")
        output = await rejected(eu, init_command(eu).replace(eu.address, "192.0.2.11"))
        assert f"Did you mean {eu.address}?" in output
        assert "port 80 is in use by nginx. Run `systemctl disable --now application.service`" in output
        assert not eu.path("/etc/gtm").exists()
        await eu.run("sed -i 's/listen 80;//' /etc/application.conf; systemctl restart application")

        for condition in (
            "[ -e /etc/gtm/site.yaml ]",
            "[ -e /var/lib/gtm-signer/control ]",
            "[ -e /etc/systemd/system/gtm-etcd.service ]",
            "[ -e /var/lib/gtm/etcd/member ]",
            "grep -q gtm-dns init.log",
            "grep -q Registering init.log",
        ):
            await run(
                eu,
                f": > init.log; {init_command(eu)} > init.log 2>&1 &\n"
                f"until {condition}; do kill -0 $! || (cat init.log; false); sleep 0.01; done\n"
                "kill -9 $!; wait",
            )
        assert "eu is running" in await run(eu, init_command(eu))
        await serve_web(eu)
        assert "a site already" in await rejected(eu, init_command(eu).replace("init eu", "init us"))


async def test_apply_restarts_only_what_changed_and_undoes_a_failed_change(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        original = await pids(eu)
        for text, message in {
            "dns: {dns: {wokers: 3}}": "site.yaml: dns: dns.wokers",
            "gateway: {public: 70000}": "site.yaml: agent: gateways[0].public",
            "gateway: {public: 9000}": "port 9000 is in use by nginx",
            "gateway: {public_certificate: absent.pem, public_key: absent.key}": "/etc/gtm/absent.key",
        }.items():
            assert message in await rejected(eu, with_settings(text))
        assert await pids(eu) == original

        assert (await restarted_by(eu, with_settings("dns: {dns: {workers: 1}}")))[0] == {"dns"}
        output = await rejected(eu, with_settings("etcd: {ETCD_ELECTION_TIMEOUT: soon}"))
        assert "back in place" in output
        await soon(eu, "gtm status", "etcd ok")
        await run(eu, with_settings(""))

        # A member that has lost its data must not start an empty cluster.
        await eu.run("systemctl stop gtm-etcd; rm -r /var/lib/gtm/etcd/member")
        await run(eu, init_command(eu))
        assert "gtm rejoin" in await rejected(eu, "gtm site apply")
        assert not eu.path("/var/lib/gtm/etcd/member/wal").exists()


async def test_envoy_restarts_only_on_request(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        restarted, output = await restarted_by(
            eu, with_settings("envoy_memory_limit: 512Mi") + " || echo =$?"
        )
        assert not restarted
        assert output.split()[-1] == "=1"
        assert "--restart-gateway" in output
        assert "cannot be drained" in await rejected(eu, "gtm site apply --restart-gateway")
        assert (await restarted_by(eu, "gtm site apply --restart-gateway --force"))[0] == {"gateway"}
        assert "warning" not in await run(eu, "gtm site apply")
        await soon(eu, web_request(eu), "served by eu")


async def test_an_upgrade_and_a_rollback_fail_no_request(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        original = await pids(eu)
        await eu.run(NEXT_RELEASE)
        await eu.run(f'systemd-run --unit=load sh -c "while {web_request(eu)} -f; do sleep 0.1; done"')
        for directory, version in (("/opt/next", "0.99.0"), ("/opt/gtm", __version__)):
            restarted, _ = await restarted_by(eu, f"{directory}/bin/gtm site apply")
            assert restarted == {"signer", "manager", "dns", "agent"}
            assert (await eu.run("gtm --version")).strip() == version
            await soon(eu, f'gtm witnesses -o json | grep -c \'"version": "{version}"\'', "3")
        assert (await pids(eu))["gateway"] == original["gateway"]
        await eu.run("systemctl is-active load")


async def test_two_sites_upgrade_in_order_and_restart_a_drained_gateway(tmp_path):
    async with site_machines(tmp_path, "eu", "us") as vms:
        eu, us = vms.values()
        await build_fleet(vms)
        await serve_web(eu, us)
        assert "gtm site remove us" in await rejected(us, "gtm site leave --yes")
        for vm in vms.values():
            await vm.run(NEXT_RELEASE)
        for directory, waiting in (("/opt/next", "agent"), ("/opt/gtm", "manager")):
            apply = f"{directory}/bin/gtm site apply"
            restarted, output = await restarted_by(eu, apply)
            assert restarted == {"signer", "manager", "dns", "agent"} - {waiting}
            assert f"gtm-{waiting}.service stays at" in output
            assert directory not in eu.path(f"/etc/systemd/system/gtm-{waiting}.service").read_text()
            assert "warning" not in await run(us, apply)
            await soon(
                eu, "gtm witnesses -o json | grep '\"version\"' | sort | uniq -c | sort -n | tail -1", " 5 "
            )
            assert (await restarted_by(eu, apply))[0] == {waiting}

        restarted, output = await restarted_by(eu, "gtm site apply --restart-gateway")
        assert restarted == {"gateway"}
        assert "Ended the drain of eu" in output
        await soon(eu, f"dig @{eu.address} +short {HOST}", eu.address)


def panel_queries():
    """Yield each dashboard's name, panel title and query, with variables that match everything."""
    for path in sorted((Path(__file__).parents[2] / "deploy/grafana").glob("*.json")):
        for panel in json.loads(path.read_text())["panels"]:
            for target in panel.get("targets", ()):
                query = re.sub(r"\$__(rate_interval|interval|range)\b", "1m", target["expr"])
                yield path.stem, panel["title"], re.sub(r'=~?"\$\{?\w+(:\w+)?\}?"', '=~".*"', query)


def empty_panels():
    has_data = {}
    for dashboard, title, query in panel_queries():
        url = f"http://192.0.2.10:9090/api/v1/query?{urllib.parse.urlencode({'query': query})}"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
            result = json.load(response)["data"]["result"]
        has_data[dashboard, title] = has_data.get((dashboard, title)) or bool(result)
    assert has_data
    return {panel for panel, found in has_data.items() if not found}


@pytest.mark.skipif(not shutil.which("prometheus"), reason="needs Prometheus")
async def test_the_shipped_panels_have_data(tmp_path):
    async with site_machines(tmp_path, "eu") as vms:
        eu = vms["eu"]
        await run(eu, init_command(eu))
        await serve_web(eu)
        await run(
            eu,
            f"""echo '{json.dumps(DENY_ADMIN)}' | gtm apply -f -
            gtm site prometheus | sed 's/15s/2s/' > /etc/prometheus.yml
            systemd-run prometheus --config.file=/etc/prometheus.yml --storage.tsdb.path=/tmp/tsdb
            systemd-run --unit=load sh -c "while sleep 0.3; do {web_request(eu)}; dig @{eu.address} {HOST}
              curl -s -H 'Host: web.shop.global' {eu.address}:9080/ {eu.address}:9080/admin; done"
            """,
        )
        await soon(eu, "curl -s localhost:9090/api/v1/query?query='count(up==1)'", '"5"')
        await soon(
            eu, "curl -s localhost:9090/api/v1/query?query='min(count_over_time(up%5B1m%5D))%3E15'", '"value"'
        )
        assert not empty_panels()
