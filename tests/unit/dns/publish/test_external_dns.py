# SPDX-License-Identifier: Apache-2.0
"""DNSEndpoint objects, and the directory that they are written to."""

from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from gtm.dns.publish.desired import PublicationInputs
from gtm.dns.publish.external_dns import DesiredDnsEndpoint, endpoint_objects, object_name, record_lines_of
from gtm.dns.publish.external_dns_dir import DirectoryPublication
from gtm.dns.publish.report import Proposal, PublishFault
from gtm.model.document import DnsPublicationSpec
from gtm.model.reason import Because, Reason
from tests.support.dns import CLIENT_MAP, plan, route, service

INPUTS = PublicationInputs(plan=plan(), client_map=CLIENT_MAP)


def spec(folder: str = "/nowhere", weights: str = "aws", **more: object) -> DnsPublicationSpec:
    endpoint = {"folder": folder, "weights": weights, "namespace": "dns", "labels": {"team": "shop"}}
    body = {"zone": "example.com", "owner": "prod", "clientLocality": "east", "dnsEndpoint": endpoint}
    return DnsPublicationSpec.model_validate(body | more)


def objects(inputs: PublicationInputs = INPUTS, **more: object) -> dict[str, DesiredDnsEndpoint]:
    made = spec(**more)  # type: ignore[arg-type]
    assert made.dns_endpoint
    return endpoint_objects("corp", made, made.dns_endpoint, inputs)[0]


def test_a_host_has_one_weighted_endpoint_per_family_and_cluster() -> None:
    made = objects()
    assert set(made) == {"corp.web.shop.example.com", "corp.down.shop.example.com"}
    assert yaml.safe_load(made["corp.web.shop.example.com"].manifest_text) == {
        "apiVersion": "externaldns.k8s.io/v1alpha1",
        "kind": "DNSEndpoint",
        "metadata": {
            "name": "corp.web.shop.example.com",
            "namespace": "dns",
            "labels": {"team": "shop", "app.kubernetes.io/managed-by": "gtm"},
            "annotations": {"gtm.internal/owner": "prod", "gtm.internal/service": "shop/web"},
        },
        "spec": {
            "endpoints": [
                {
                    "dnsName": "web.shop.example.com",
                    "recordType": rtype,
                    "recordTTL": 20,
                    "targets": targets,
                    "setIdentifier": cluster,
                    "providerSpecific": [{"name": "aws/weight", "value": weight}],
                }
                for rtype, cluster, weight, targets in (
                    ("A", "eu", "60", ["203.0.113.1", "203.0.113.2"]),
                    ("A", "us", "40", ["203.0.113.11"]),
                    ("AAAA", "eu", "100", ["2001:db8:1::1"]),
                )
            ]
        },
    }
    assert yaml.safe_load(made["corp.down.shop.example.com"].manifest_text)["spec"] == {"endpoints": []}


def test_without_weights_a_host_has_one_endpoint_per_family() -> None:
    made = objects(weights="none", maxAnswers=2)["corp.web.shop.example.com"]
    assert made.record_lines == ("A 20 203.0.113.1 203.0.113.11", "AAAA 20 2001:db8:1::1")
    assert "setIdentifier" not in made.manifest_text


def test_fallback_addresses_use_the_set_identifier_fallback() -> None:
    down = service(route("east", Because(Reason.ALL_DOWN_FALLBACK)), fallback_addresses=("192.0.2.77",))
    made = objects(replace(INPUTS, plan=plan(web=down)))
    assert made["corp.web.shop.example.com"].record_lines == (
        "A 20 eu:0 203.0.113.1 203.0.113.2",
        "A 20 fallback:100 192.0.2.77",
        "A 20 us:0 203.0.113.11",
    )


@given(st.from_regex(r"([a-z0-9_*-]{1,20}\.){0,12}[a-z0-9_-]{1,63}", fullmatch=True))
@example("0-")
@example("-0")
@example("a-.b")
def test_object_names_are_valid_kubernetes_names(host: str) -> None:
    name = object_name("corp", host)
    assert len(name) <= 253
    for label in name.split("."):
        assert label
        assert set(label) <= set("abcdefghijklmnopqrstuvwxyz0123456789-")
        assert label[0] != "-" != label[-1]
    assert object_name("corp", host + "_") != name


@given(st.text(max_size=80))
def test_record_lines_of_never_raises_on_random_text(text: str) -> None:
    assert isinstance(record_lines_of(text), tuple)
    assert record_lines_of(f"spec: {{endpoints: [{{recordType: A, targets: {text!r}}}]}}") is not None


async def put(folder: Path, inputs: PublicationInputs = INPUTS, **options: bool) -> Proposal:
    made = spec(str(folder))
    assert made.dns_endpoint
    publication = DirectoryPublication("corp", made, made.dns_endpoint)
    return await publication.publish(inputs, may_write=lambda: True, **options)


def texts(folder: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in folder.iterdir()}


def many(count: int) -> PublicationInputs:
    services = {f"s{n}": service(route("east", eu=100), hosts=(f"s{n}.example.com",)) for n in range(count)}
    return PublicationInputs(plan=plan(5, **services), client_map=CLIENT_MAP)


async def test_own_files_are_created_and_withdrawn_and_foreign_files_are_untouched(tmp_path: Path) -> None:
    for name in ("corp.web.shop.example.com.yaml", "notes.txt", "own.yaml"):
        (tmp_path / name).write_text("somebody's")
    assert not (await put(tmp_path, dry_run=True)).written
    assert len(texts(tmp_path)) == 3
    proposal = await put(tmp_path, many(2))
    assert {line.name: line.action for line in proposal.changes} == {
        "corp.s0.example.com": "claim",
        "corp.s1.example.com": "claim",
    }
    assert (await put(tmp_path, many(2))).changes == ()
    proposal = await put(tmp_path)
    assert [(line.name, line.action) for line in proposal.changes] == [
        ("corp.down.shop.example.com", "claim"),
        ("corp.s0.example.com", "withdraw"),
        ("corp.s1.example.com", "withdraw"),
    ]
    assert proposal.foreign == ("corp.web.shop.example.com.yaml: has another owner; gtm does not update it",)
    assert proposal.changes[1].before == (
        "A 20 eu:100 203.0.113.1 203.0.113.2",
        "A 20 us:0 203.0.113.11",
        "AAAA 20 eu:100 2001:db8:1::1",
    )
    left = texts(tmp_path)
    assert set(left) == {
        "corp.down.shop.example.com.yaml", "corp.web.shop.example.com.yaml", "notes.txt", "own.yaml",
    }  # fmt: skip
    assert left["corp.web.shop.example.com.yaml"] == left["own.yaml"] == "somebody's"


async def test_a_mass_withdrawal_of_files_is_held(tmp_path: Path) -> None:
    await put(tmp_path, many(5))
    proposal = await put(tmp_path, many(1))
    assert (len(proposal.held), proposal.changes) == (4, ())
    assert len(texts(tmp_path)) == 5
    assert len((await put(tmp_path, many(1), allow_mass_deletion=True)).changes) == 4


async def test_a_missing_directory_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(PublishFault, match="No such file or directory; create it"):
        await put(tmp_path / "none")
