# SPDX-License-Identifier: Apache-2.0
"""Loading settings: merging of sources, error messages, and keeping secrets out of the result."""

import os
from pathlib import Path

import pytest
from pydantic import BaseModel

from gtm.manager.settings import ManagerSettings
from gtm.model.errors import ConfigError
from gtm.settings.acme import AcmeSettings
from gtm.settings.load import SettingOrigin, check_files, load_settings, load_with_origins
from gtm_agent.settings import AgentSettings, StaticServices

MANAGER = """
name: m1
etcd: {endpoints: [127.0.0.1:2379]}
xds: {listen: 127.0.0.1:18000}
api: {listen: 127.0.0.1:8080}
dns: {listen: [127.0.0.1:5300], workers: 2}
state_dir: var
identity: {dir: /etc/gtm/identity}
"""
AGENT = """
cluster: eu
etcd: {endpoints: [127.0.0.1:2379]}
managers: [manager-1.example.com:18000]
xds: {listen: "unix:/run/gtm/xds.sock"}
state_dir: /var/lib/gtm
identity: {dir: identity}
sources: [{static: {path: services.yaml}}]
gateways: [{name: eu-gw-1, address: 127.0.10.1, egress: 9080, ingress: 15443, public: 8443}]
"""


def written(folder: Path, text: str) -> Path:
    path = folder / "settings.yaml"
    path.write_text(text)
    return path


def faults_of(model: type, path: Path, environment: dict[str, str] | None = None) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load_settings(model, path, environment or {})
    return list(caught.value.faults)


def test_a_manager_tree_is_read(tmp_path: Path) -> None:
    settings = load_settings(ManagerSettings, written(tmp_path, MANAGER), {})
    assert settings.dns is not None
    assert settings.dns.listen[0].pair == ("127.0.0.1", 5300)
    assert settings.state_dir == tmp_path / "var"
    assert settings.witness.probe.timeout == 1.5
    assert settings.max_state_age == 86400


def test_an_agent_tree_is_read(tmp_path: Path) -> None:
    settings = load_settings(AgentSettings, written(tmp_path, AGENT), {})
    assert settings.xds.listen.path == Path("/run/gtm/xds.sock")
    assert settings.managers[0].host == "manager-1.example.com"
    assert settings.gateways[0].ingress == 15443
    assert settings.sources[0].static
    assert settings.sources[0].static.path == tmp_path / "services.yaml"


def test_every_fault_is_told_at_once_with_its_line(tmp_path: Path) -> None:
    path = written(
        tmp_path,
        """name: M_1
etcd: {endpoint: [a:1], endpoints: [etcd-1:2379, http://x:1]}
xds: {listen: foo:18000}
dns: {listen: [127.0.0.1:70000], workers: x}
witness: {probe: {interval: 1, fall: 0}, lease: 2.5s}
log: {level: inf}
stat_dir: var
identity: [1]
""",
    )
    assert faults_of(ManagerSettings, path) == [
        (
            f"{path}:1: name: 'M_1' is not well formed "
            "(lower-case letters, digits and inner hyphens, at most 63 characters)"
        ),
        (
            f"{path}:2: etcd.endpoints[1]: 'http://x:1' has a scheme; write host:port "
            "(TLS is set by files, not by a scheme)"
        ),
        f"{path}:2: etcd.endpoint: is not a known key (did you mean endpoints?)",
        f"{path}:3: xds.listen: 'foo' is not an IP address; listen on an address, not on a name",
        f"{path}:4: dns.listen[0]: port 70000 is not in 0..65535",
        f"{path}:4: dns.workers: 'x' is not a whole number",
        f"{path}: state_dir: is missing (add it)",
        f"{path}:8: identity: a list is not a mapping",
        f"{path}:5: witness.probe.interval: 1 is not a duration such as 250ms, 20s, 10m or 24h",
        f"{path}:5: witness.probe.fall: 0 is below 1",
        f"{path}:6: log.level: 'inf' is not 'debug', 'info', 'warning' or 'error' (did you mean info?)",
        f"{path}:7: stat_dir: is not a known key (did you mean state_dir?)",
    ]


def test_the_environment_wins_over_the_file_and_flags_over_both(tmp_path: Path) -> None:
    environment = {"GTM_DNS__WORKERS": "3", "GTM_ETCD__ENDPOINTS": "[127.0.0.1:1, '[::1]:2']", "PATH": "x"}
    loaded = load_with_origins(
        ManagerSettings,
        written(tmp_path, MANAGER),
        environment,
        flag_values_by_path={"name": "m9", "log.level": None},
    )
    assert loaded.settings.name == "m9"
    assert loaded.settings.dns is not None
    assert loaded.settings.dns.workers == 3
    assert [endpoint.pair for endpoint in loaded.settings.etcd.endpoints] == [("127.0.0.1", 1), ("::1", 2)]
    shown = {line.path: line for line in loaded.show()}
    assert (shown["dns.workers"].origin, shown["dns.workers"].origin_name) == (
        SettingOrigin.ENVIRONMENT,
        "GTM_DNS__WORKERS",
    )
    assert shown["name"].origin is SettingOrigin.FLAG
    assert shown["api.listen"].origin is SettingOrigin.FILE
    assert (shown["log.level"].value, shown["log.level"].origin) == ("info", SettingOrigin.DEFAULT)
    assert shown["max_state_age"].value == "1d"


def test_an_environment_section_makes_a_role(tmp_path: Path) -> None:
    text = MANAGER.replace("dns: {listen: [127.0.0.1:5300], workers: 2}\n", "")
    path = written(tmp_path, text)
    assert load_settings(ManagerSettings, path, {}).dns is None
    with_dns = load_settings(ManagerSettings, path, {"GTM_DNS__LISTEN": "[127.0.0.1:53]"})
    assert with_dns.dns is not None


def test_unknown_variables_are_faults_with_the_nearest_name(tmp_path: Path) -> None:
    environment = {"GTM_DNS__WORKRES": "4", "GTM_NAME__X": "2", "GTM_LAB": "ignored", "GTM_DNS__LISTEN": "[x"}
    told = faults_of(ManagerSettings, written(tmp_path, MANAGER), environment)
    assert "environment GTM_DNS__WORKRES: is not a known setting (did you mean GTM_DNS__WORKERS?)" in told
    assert "environment GTM_NAME__X: name is not a section, so nothing can be set below it" in told
    assert any(fault.startswith("environment GTM_DNS__LISTEN: the text is not YAML") for fault in told)
    assert not any("GTM_LAB" in fault for fault in told)


def test_variables_that_kubernetes_sets_for_services_are_left_alone(tmp_path: Path) -> None:
    environment = {
        "GTM_SERVICE_HOST": "10.0.0.1",
        "GTM_MANAGER_SERVICE_PORT": "18000",
        "GTM_MANAGER_SERVICE_PORT_XDS": "18000",
        "GTM_PORT": "tcp://10.0.0.1:80",
        "GTM_MANAGER_PORT_18000_TCP": "tcp://10.0.0.1:18000",
        "GTM_MANAGER_PORT_18000_TCP_ADDR": "10.0.0.1",
    }
    load_settings(ManagerSettings, written(tmp_path, MANAGER), environment)
    assert (
        "known setting" in faults_of(ManagerSettings, written(tmp_path, MANAGER), {"GTM_DNS__PORT": "53"})[0]
    )


def test_faults_of_variables_name_the_variable(tmp_path: Path) -> None:
    told = faults_of(ManagerSettings, written(tmp_path, MANAGER), {"GTM_DNS__WORKERS": "many"})
    assert told == ["environment GTM_DNS__WORKERS: dns.workers: 'many' is not a whole number"]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "name: is missing"),
        ("[1]", "is not a mapping"),
        ("a: 1\n---\nb: 1", "several documents"),
        ("a: [", "YAML"),
    ],
)
def test_files_that_hold_no_tree(tmp_path: Path, text: str, reason: str) -> None:
    assert reason in faults_of(ManagerSettings, written(tmp_path, text))[0]


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    path = tmp_path / "absent.yaml"
    assert faults_of(ManagerSettings, path)[0].startswith(f"{path}: No such file")


def test_a_far_store_needs_tls(tmp_path: Path) -> None:
    told = faults_of(ManagerSettings, written(tmp_path, MANAGER.replace("127.0.0.1:2379", "etcd-1:2379")))
    assert "etcd.tls: is missing, and etcd-1:2379 is not on this machine" in told[0]


def test_a_process_without_a_role_is_refused(tmp_path: Path) -> None:
    text = "\n".join(line for line in MANAGER.splitlines() if not line.startswith(("xds", "dns")))
    assert "neither xds nor dns" in faults_of(ManagerSettings, written(tmp_path, text))[0]


def test_gateways_are_checked_together(tmp_path: Path) -> None:
    gateways = """gateways:
- {name: a, address: 127.0.0.1, ingress: 1, public: 1}
- {name: b, address: 127.0.0.1}
- {name: c, address: 1.1.1, ingress: 1, public_key: k}
"""
    told = faults_of(AgentSettings, written(tmp_path, AGENT.rpartition("gateways:")[0] + gateways))
    assert [fault.partition(": gateways")[2] for fault in told] == [
        "[0]: uses one port for two listeners; give each listener its own port",
        "[1]: has no port; set egress, ingress or public",
        "[2].address: '1.1.1' does not appear to be an IPv4 or IPv6 address",
    ]
    twice = "gateways: [{name: a, address: 127.0.0.1, ingress: 1}, {name: a, address: 127.0.0.1, public: 1}]"
    told = faults_of(AgentSettings, written(tmp_path, AGENT.rpartition("gateways:")[0] + twice))
    assert [fault.partition("gateways: ")[2] for fault in told] == [
        "two are named a",
        "127.0.0.1 port 1 is used by two gateways",
    ]


@pytest.mark.parametrize(
    ("beside", "fault"),
    [
        ("public: 1, public_certificate: c, public_key: k", "public_secret: conflicts with"),
        ("ingress: 1", "public_secret: requires a public listener"),
        ("public: 1, external: true", "external: cannot be combined"),
    ],
)
def test_a_public_secret_that_would_do_nothing_is_refused(tmp_path: Path, beside: str, fault: str) -> None:
    gateways = f"gateways: [{{name: a, address: 127.0.0.1, public_secret: web, {beside}}}]"
    (told,) = faults_of(AgentSettings, written(tmp_path, AGENT.rpartition("gateways:")[0] + gateways))
    assert fault in told


def test_a_source_is_one_of_two(tmp_path: Path) -> None:
    def told(source: str) -> list[str]:
        return faults_of(
            AgentSettings, written(tmp_path, AGENT.replace("{static: {path: services.yaml}}", source))
        )

    for source in ("{}", "{static: {path: services.yaml}, kubernetes: {}}"):
        assert "sources[0]: needs exactly one of static and kubernetes" in told(source)[0]
    assert "context: requires kubeconfig" in told("{kubernetes: {context: eu}}")[0]
    text = AGENT.replace("{static: {path: services.yaml}}", "{kubernetes: {kubeconfig: admin.conf}}")
    found = load_settings(AgentSettings, written(tmp_path, text), {}).sources[0].kubernetes
    assert found
    assert found.kubeconfig == tmp_path / "admin.conf"


def test_static_services(tmp_path: Path) -> None:
    text = """services:
- {namespace: shop, name: web, port: 80, probe: {http: /healthz, interval: 1s, rise: 3, fall: 2},
   endpoints: [{address: 127.0.10.11, port: 9000, zone: a, labels: {version: v1}}]}
- {namespace: shop, name: cache, port: 6379, probe: {tcp: true}}
- {namespace: shop, name: api, port: 50051, protocol: GRPC, probe: {grpc: ""}}
"""
    services = load_settings(StaticServices, written(tmp_path, text), {}).services
    assert [service.probe.kind for service in services if service.probe] == ["http", "tcp", "grpc"]
    both = text.replace("{tcp: true}", "{tcp: true, http: /, timeout: 2s}")
    assert len(faults_of(StaticServices, written(tmp_path, both))) == 2
    twice = text.replace("name: cache, port: 6379", "name: web, port: 80")
    assert (
        "services: shop/web port 80 is listed twice" in faults_of(StaticServices, written(tmp_path, twice))[0]
    )


def test_files_behind_the_settings_can_be_checked(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text("x")
    (tmp_path / "key.pem").write_text("x")
    (tmp_path / "key.pem").chmod(0o644)
    tls = "tls: {ca: ca.pem, certificate: certificate.pem, key: key.pem}"
    text = MANAGER.replace("endpoints: [127.0.0.1:2379]", f"endpoints: [127.0.0.1:2379], {tls}")
    settings = load_settings(ManagerSettings, written(tmp_path, text), {})
    absent, too_open = check_files(settings)
    assert "etcd.tls.certificate" in absent
    assert "No such file" in absent
    assert "mode 0644 is too permissive" in too_open


def test_a_file_in_a_closed_directory_needs_permission_and_not_another_path(tmp_path: Path) -> None:
    closed, user = tmp_path / "closed", os.geteuid()
    closed.mkdir()
    (closed / "ca.pem").write_text("x")
    settings = AcmeSettings(directory="letsencrypt", accept_terms=True, ca_file=closed / "ca.pem")
    closed.chmod(0)
    os.seteuid(user or 65534)  # Root can enter any directory.
    try:
        (error,) = check_files(settings)
    finally:
        os.seteuid(user)
        closed.chmod(0o700)
    assert "Permission denied (let the process's user read the file" in error
    assert "/etc/gtm" in error


def test_loaded_settings_never_contain_the_password_from_a_password_file(tmp_path: Path) -> None:
    (tmp_path / "password").write_text("hunter2")
    etcd = "etcd: {endpoints: [127.0.0.1:2379], username: gtm, password_file: password}"
    text = MANAGER.replace("etcd: {endpoints: [127.0.0.1:2379]}", etcd)
    loaded = load_with_origins(ManagerSettings, written(tmp_path, text), {})
    assert "hunter2" not in repr(loaded) + repr(loaded.show())
    alone = text.replace("username: gtm, ", "")
    assert "must be set together with username" in faults_of(ManagerSettings, written(tmp_path, alone))[0]


@pytest.mark.parametrize(
    "text", ["", "x", ":1", "127.0.0.1", "127.0.0.1:", "127.0.0.1:x", "::1:53", "a b:1", "a:0"]
)
def test_addresses_that_are_none(tmp_path: Path, text: str) -> None:
    told = faults_of(ManagerSettings, written(tmp_path, MANAGER), {"GTM_ETCD__ENDPOINTS": f'["{text}"]'})
    assert told[0].startswith("environment GTM_ETCD__ENDPOINTS: etcd.endpoints[0]: ")


@pytest.mark.parametrize(
    ("name", "model"),
    [
        ("manager.yaml", ManagerSettings),
        ("dns.yaml", ManagerSettings),
        ("agent.yaml", AgentSettings),
        ("services.yaml", StaticServices),
    ],
)
def test_the_settings_that_are_shipped_are_good(name: str, model: type[BaseModel]) -> None:
    load_settings(model, Path(__file__).parents[3] / "deploy" / "systemd" / name, {})


def test_the_shipped_settings_share_no_port_or_directory() -> None:
    directory = Path(__file__).parents[3] / "deploy" / "systemd"
    processes = [
        load_settings(AgentSettings if name == "agent" else ManagerSettings, directory / f"{name}.yaml", {})
        for name in ("manager", "dns", "witness", "agent")
    ]
    assert len({process.api.listen.rpartition(":")[2] for process in processes}) == len(processes)
    assert len({process.identity.dir for process in processes}) == len(processes)
    assert len({process.state_dir for process in processes}) == len(processes)


@pytest.mark.parametrize(("model", "text"), [(ManagerSettings, MANAGER), (AgentSettings, AGENT)])
@pytest.mark.parametrize("etcd", ["10.0.1.7:2379,10.0.1.8:2379", "[::1]:2379", "http://127.0.0.1:2379", ""])
def test_the_variables_of_the_cli_are_ignored(tmp_path, model, text, etcd) -> None:
    path = written(tmp_path, text)
    environment = dict.fromkeys(["GTM_API", "GTM_IDENTITY", "GTM_OUTPUT", "GTM_TOKEN_FILE"], "x")
    assert load_settings(model, path, {**environment, "GTM_ETCD": etcd}) == load_settings(model, path, {})


def test_a_mapping_in_gtm_etcd_sets_the_section(tmp_path) -> None:
    environment = {"GTM_ETCD": " {endpoints: [127.0.0.1:1]}"}
    settings = load_settings(ManagerSettings, written(tmp_path, MANAGER), environment)
    assert [each.pair for each in settings.etcd.endpoints] == [("127.0.0.1", 1)]


def test_an_ipv6_address_in_a_variable_is_not_a_list(tmp_path: Path) -> None:
    environment = {"GTM_API__LISTEN": "[::1]:8080", "GTM_ETCD__ENDPOINTS": "[127.0.0.1:1]"}
    settings = load_settings(ManagerSettings, written(tmp_path, MANAGER), environment)
    assert settings.api.listen.pair == ("::1", 8080)
    assert [endpoint.pair for endpoint in settings.etcd.endpoints] == [("127.0.0.1", 1)]


def test_a_snake_case_field_is_part_of_the_error_path(tmp_path: Path) -> None:
    errors = faults_of(ManagerSettings, written(tmp_path, MANAGER), {"GTM_ETCD__USERNAME": "gtm"})
    assert "etcd.password_file: " in errors[0]
