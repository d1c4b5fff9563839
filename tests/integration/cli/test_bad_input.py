# SPDX-License-Identifier: Apache-2.0
"""Bad files, flags and surroundings: one clear message with file, path and remedy; nothing half-written."""

import asyncio
import os
import shutil
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from tests.support.command import Command, Ran, finish, interrupt
from tests.support.pki import LabPki, make_pki
from tests.support.ports import free_port

pytestmark = pytest.mark.integration

SERVICE = """\
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.shop.example.com]
  ports: [{name: http, port: 80, protocol: HTTP}]
"""
NOBODY = "127.0.0.1:1"
"""An address where nothing listens."""


@pytest.fixture
def gtm(tmp_path: Path) -> Command:
    """The program, with no lab of this user in sight."""
    return Command(tmp_path)


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> LabPki:
    """Identities of a control plane."""
    return make_pki(tmp_path_factory.mktemp("pki"))


@pytest.fixture
def settings(tmp_path: Path, pki: LabPki) -> Path:
    """A manager's file that is good, but whose etcd is away."""
    identity = pki.manager().directory
    tls = {"ca": "bundle.pem", "certificate": "svid.pem", "key": "key.pem"}
    content = {
        "name": "m1",
        "etcd": {
            "endpoints": [NOBODY],
            "tls": {name: str(identity / file) for name, file in tls.items()},
            "request_timeout": "1s",
        },
        "xds": {"listen": f"127.0.0.1:{free_port()}"},
        "api": {"listen": f"127.0.0.1:{free_port()}"},
        "state_dir": str(tmp_path / "state"),
        "identity": {"dir": str(identity)},
    }
    path = tmp_path / "manager.yaml"
    path.write_text(yaml.safe_dump(content))
    return path


def change(settings: Path, **parts: object) -> Path:
    """The same file with other values."""
    settings.write_text(yaml.safe_dump({**yaml.safe_load(settings.read_text()), **parts}))
    return settings


def told(ran: Ran, code: int, *words: str) -> None:
    """It left with this code, nothing on standard output, and these words on standard error."""
    assert (ran.code, ran.out) == (code, ""), ran.err
    for word in words:
        assert word in ran.err
    lines = ran.err.splitlines()
    assert lines
    assert all(line.startswith(("gtm: ", "timestamp=")) for line in lines), ran.err


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (SERVICE.replace("hosts", "hots"), ["spec.hots", "did you mean hosts?"]),
        (SERVICE.replace("port: 80", "port: eighty"), ["spec.ports[0].port", "eighty"]),
        (SERVICE.replace("port: 80", "port: 70000"), ["spec.ports[0].port", "70000"]),
        (SERVICE + "---\n" + SERVICE, ["GlobalService/shop/web", "is defined twice", "line 1"]),
        (SERVICE + "  hosts: [a.example.com]\n", ["hosts"]),
        ("a: [1\nb: {", ["line"]),
        ("", ["has no resources"]),
        ("kind: Gadget\napiVersion: gtm.internal/v1alpha1\n", ["Gadget"]),
        ("- 1\n- 2\n", ["is a list"]),
    ],
    ids=["unknown key", "type", "range", "twice", "double key", "yaml", "empty", "kind", "list"],
)
async def test_a_bad_document_is_told_by_file_and_path(
    gtm: Command, tmp_path: Path, text: str, words: list[str]
) -> None:
    path = tmp_path / "bad.yaml"
    path.write_text(text)
    ran, found = await asyncio.gather(
        gtm("apply", "-f", str(path), "--api", NOBODY, "--identity", str(tmp_path)),
        gtm("analyze", "-f", str(path), "-o", "json"),
    )
    told(ran, 2, f"{path}: ", *words)  # before any manager is asked
    assert found.code == 1
    assert any(finding["severity"] == "error" for finding in found.json())


async def test_one_document_in_two_files(gtm: Command, tmp_path: Path) -> None:
    for name in ("a.yaml", "b.yaml"):
        (tmp_path / name).write_text(SERVICE)
    ran = await gtm("diff", "-f", str(tmp_path / "a.yaml"), "-f", str(tmp_path / "b.yaml"))
    told(ran, 2, "GlobalService/shop/web", "is defined twice")


@pytest.mark.parametrize("verb", ["apply", "diff", "analyze"])
async def test_files_that_cannot_be_read(gtm: Command, tmp_path: Path, verb: str) -> None:
    binary = tmp_path / "binary"
    binary.write_bytes(b"\xff\xfe\x00")
    missing, folder, other = await asyncio.gather(
        gtm(verb, "-f", str(tmp_path / "missing.yaml")),
        gtm(verb, "-f", str(tmp_path)),
        gtm(verb, "-f", str(binary)),
    )
    told(missing, 2, f"{tmp_path}/missing.yaml: No such file", "specify a readable file")
    told(folder, 2, f"{tmp_path}: the directory has no manifests")
    told(other, 2, f"{binary}: isn't UTF-8")


async def test_nobody_is_named(gtm: Command) -> None:
    nothing_runs = await gtm("status")
    told(nothing_runs, 2, "no `gtm up` or lab is running", "GTM_API")
    assert "identity" not in nothing_runs.err
    told(await gtm("status", "--api", "127.0.0.1:1"), 2, "--identity: ", "GTM_IDENTITY")
    told(await gtm("dns", "query", "a.test"), 2, "--server: no server is set")


async def test_failover_is_not_taken_for_a_misspelt_takeover(gtm: Command) -> None:
    ran = await gtm("failover", "eu")
    assert ran.code == 2
    assert "`gtm drain`" in ran.err
    assert "takeover" not in ran.err


async def test_nobody_answers(gtm: Command, pki: LabPki) -> None:
    operator, root = str(pki.operator().directory), str(pki.etcd_root().directory)
    status, drain, dns, etcd, wait, bad = await asyncio.gather(
        gtm("status", "--api", NOBODY, "--identity", operator),
        gtm("drain", "eu", "--reason", "x", "--api", f"{NOBODY},127.0.0.1:2", "--identity", operator),
        gtm("dns", "query", "a.test", "--server", NOBODY, "--server", "127.0.0.1:2"),
        gtm("bootstrap", "etcd", "--endpoint", NOBODY, "--identity", root),
        gtm("bootstrap", "etcd", "--endpoint", NOBODY, "--identity", root, "--wait", "soon"),
        gtm("status", "--api", "nonsense", "--identity", operator),
    )
    told(status, 6, "no manager is reachable", NOBODY)
    told(drain, 6, NOBODY)
    told(dns, 6, NOBODY, "127.0.0.1:2")
    told(etcd, 6, "etcd did not respond")
    told(wait, 2, "--wait: ", "soon")
    told(bad, 2, "--api: ", "host:port")


async def test_a_gateway_has_its_identity_from_one_place(gtm: Command) -> None:
    words = "xds bootstrap --node g --cluster eu --trust-domain eu.test --region eu --agent 127.0.0.1:1"
    both = await gtm(*words.split(), "--spire", "agent.sock", "--secrets", "secrets")
    told(both, 2, "--spire: cannot be combined")


async def test_identities_that_cannot_be_used(gtm: Command, pki: LabPki, tmp_path: Path) -> None:
    empty, open_key, torn = tmp_path / "empty", tmp_path / "open", tmp_path / "torn"
    empty.mkdir()
    for copy in (open_key, torn):
        shutil.copytree(pki.operator().directory, copy)
    (open_key / "key.pem").chmod(0o644)
    (torn / "svid.pem").write_text("-----BEGIN CERTIFICATE-----\nnonsense\n")
    absent, wide, broken = await asyncio.gather(
        *(gtm("status", "--api", NOBODY, "--identity", str(folder)) for folder in (empty, open_key, torn))
    )
    told(absent, 2, f"{empty}/svid.pem: missing", f"{empty}/key.pem: missing", "gtm ca issue")
    told(wide, 2, f"{open_key}/key.pem", "0644", f"chmod 0600 {open_key}/key.pem")
    told(broken, 2, f"{torn}/svid.pem")


@pytest.mark.parametrize(
    ("part", "words"),
    [
        ({"nmae": "x"}, ["nmae", "did you mean name?"]),
        ({"dns": {"listen": "127.0.0.1:53"}}, ["dns.listen"]),
        ({"dns": {"listen": ["127.0.0.1:70000"]}}, ["dns.listen[0]", "70000"]),
        ({"max_state_age": "soon"}, ["max_state_age", "soon"]),
        ({"api": {"listen": "nowhere:80"}}, ["api.listen", "IP address"]),
        ({"identity": {"dir": "/no/where"}}, ["/no/where/svid.pem: missing"]),
        ({"etcd": {"endpoints": ["0.0.0.0:1"]}}, ["etcd"]),
    ],
    ids=["unknown key", "type", "range", "duration", "address", "identity", "no tls"],
)
async def test_bad_settings_are_told_by_check_and_by_serve(
    gtm: Command, settings: Path, tmp_path: Path, part: dict[str, object], words: list[str]
) -> None:
    change(settings, **part)
    checked, served = await asyncio.gather(
        gtm("config", "check", str(settings)), gtm("serve", "--config", str(settings))
    )
    told(checked, 2, *words)
    told(served, 2, *words)


async def test_config_check_reads_the_secrets_that_serve_reads(gtm: Command, settings: Path) -> None:
    for part in ({"tsig_key_files": ["missing.key"]}, {"cookies": {"secret_files": ["missing.key"]}}):
        change(settings, dns={"listen": [f"127.0.0.1:{free_port()}"], **part})
        told(await gtm("config", "check", str(settings)), 2, "missing.key")


async def test_a_good_file_and_those_of_an_agent(gtm: Command, settings: Path, tmp_path: Path) -> None:
    agent, services = tmp_path / "agent.yaml", tmp_path / "services.yaml"
    agent.write_text("cluster: eu\nsources: []\n")
    services.write_text("services: []\n")
    good, other, third = await asyncio.gather(
        *(gtm("config", "check", str(path)) for path in (settings, agent, services))
    )
    assert (good.code, good.out) == (0, f"{settings}: valid\n")
    told(other, 2, f"gtm-agent --config {agent} --check")
    told(third, 2, "gtm-agent --config agent.yaml --check")


async def test_the_wrong_verb_for_a_file(gtm: Command, settings: Path) -> None:
    told(await gtm("dns", "node", "--config", str(settings)), 2, f"{settings}: dns: is missing")


@pytest.fixture
def taken() -> Iterator[int]:
    """A port that somebody else listens on."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        yield holder.getsockname()[1]


@pytest.mark.parametrize("part", ["api", "xds", "health"])
async def test_a_port_in_use_is_told_by_its_setting(
    gtm: Command, settings: Path, taken: int, part: str
) -> None:
    change(settings, **{part: {"listen": f"127.0.0.1:{taken}"}})
    ran = await gtm("serve", "--config", str(settings))
    ran = replace(ran, err="".join(line for line in ran.err.splitlines(True) if "add_port.cc" not in line))
    told(ran, 2, f"{settings}: {part}.listen: 127.0.0.1:{taken}", "in use, or not an address")


async def test_a_dns_port_in_use(gtm: Command, settings: Path, taken: int) -> None:
    change(settings, dns={"listen": [f"127.0.0.1:{taken}"], "workers": 1})
    ran = await gtm("serve", "--config", str(settings))
    assert ran.code == 2
    assert f"can't listen on 127.0.0.1:{taken}: Address already in use" in ran.err
    assert "Traceback" not in ran.err


async def test_a_state_folder_that_is_none(gtm: Command, settings: Path, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    change(settings, state_dir=str(tmp_path / "file" / "below"))
    told(await gtm("serve", "--config", str(settings)), 2, f"{tmp_path}/file/below")


async def test_without_etcd_a_manager_serves_and_says_so_once(gtm: Command, settings: Path) -> None:
    process = await gtm.start("serve", "--config", str(settings))
    assert process.stderr is not None
    lines: list[str] = []
    async with asyncio.timeout(50):
        while not any("etcd" in line or "store" in line for line in lines):
            lines.append((await process.stderr.readline()).decode())
            assert lines[-1], lines
    process.terminate()
    ran = await finish(process)
    assert ran.code == 0
    assert "Traceback" not in ran.err


async def test_binaries_that_are_missing(gtm: Command, tmp_path: Path) -> None:
    bare = tmp_path / "bin"
    bare.mkdir()
    folder = tmp_path / "lab"
    ran = await gtm("lab", "up", "--dir", str(folder), environment={"PATH": str(bare)})
    assert ran.code == 2
    assert "etcd: isn't installed" in ran.out + ran.err
    assert "make setup" in ran.out + ran.err
    assert not folder.exists()


async def test_authorities_and_identities_are_whole_or_absent(gtm: Command, tmp_path: Path) -> None:
    authority, out = tmp_path / "ca", tmp_path / "out"
    assert (await gtm("ca", "init", str(authority), "control.test")).code == 0
    before = sorted(path.name for path in authority.iterdir())
    again = await gtm("ca", "init", str(authority), "other.test")
    told(again, 2, str(authority))
    assert sorted(path.name for path in authority.iterdir()) == before
    for words, hint in (
        (["wizard", "x"], "wizard: unknown kind"),
        (["operator", "Not A Name"], "Not A Name"),
        (["operator", "x", "--ttl", "soon"], "--ttl: "),
        (["operator", "x", "--ip", "nowhere"], "nowhere"),
    ):
        told(await gtm("ca", "issue", str(authority), *words, "--out", str(out)), 2, hint)
        assert not out.exists()
    issued = await gtm("ca", "issue", str(authority), "operator", "alice", "--out", str(out))
    assert issued.code == 0
    assert (out / "key.pem").stat().st_mode & 0o777 == 0o600
    assert (await gtm("ca", "show", str(out), "-o", "json")).json()["spiffe_id"].endswith("/operator/alice")


async def test_zone_files(gtm: Command, tmp_path: Path) -> None:
    bad = tmp_path / "bad.zone"
    bad.write_text("www A 1.2.3\n")
    listen = ("--listen", f"127.0.0.1:{free_port()}", "--state-dir", str(tmp_path / "state"))
    broken, missing, odd = await asyncio.gather(
        gtm("dns", "serve", "--zone", f"a.test={bad}", *listen),
        gtm("dns", "serve", "--zone", f"a.test={tmp_path}/none", *listen),
        gtm("dns", "serve", "--zone", "a.test", "--listen", "localhost:x"),
    )
    told(broken, 2, f"{bad}: ", "line 1: A")
    told(missing, 2, f"{tmp_path}/none: No such file")
    told(odd, 2, "ORIGIN=FILE")


async def test_serving_a_zone_file_until_ctrl_c(gtm: Command, tmp_path: Path) -> None:
    zone, port = tmp_path / "a.zone", free_port()
    zone.write_text("$TTL 60\n@ SOA ns1 host 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.1\nwww A 192.0.2.7\n")
    process = await gtm.start(
        *("dns", "serve", "--zone", f"a.test={zone}", "--listen", f"127.0.0.1:{port}"),
        *("--state-dir", str(tmp_path / "state")),
    )
    assert process.stdout is not None
    async with asyncio.timeout(50):
        assert (await process.stdout.readline()).startswith(b"serving a.test on ")
    server = ("--server", f"127.0.0.1:{port}")
    found, absent, refused = await asyncio.gather(
        gtm("dns", "query", "www.a.test", *server, "-o", "json"),
        gtm("dns", "query", "no.a.test", *server),
        gtm("dns", "query", "www.b.test", *server, "--tcp"),
    )
    assert found.json()["answer"][0]["data"] == "192.0.2.7"
    assert (absent.code, refused.code) == (1, 1)
    assert refused.out.startswith("REFUSED")
    assert (await interrupt(process)).code in (0, 130)


async def test_a_reader_that_leaves_early_changes_nothing(gtm: Command, tmp_path: Path) -> None:
    path = tmp_path / "many.yaml"
    path.write_text("---\n".join(SERVICE.replace("web", f"web{number}") for number in range(200)))
    process = await gtm.start("analyze", "-f", str(path), "-o", "json")
    assert process.stdout is not None
    process.stdout._transport.close()  # type: ignore[attr-defined]
    assert process.stderr is not None
    async with asyncio.timeout(50):
        assert await process.stderr.read() == b""
        assert await process.wait() == 0


def test_this_file_sees_no_lab_of_its_user() -> None:
    assert "GTM_API" not in os.environ
