# SPDX-License-Identifier: Apache-2.0
"""Validation and analysis of DnsPublication resources."""

import pytest

from gtm.model.document.dns.publication import Rfc2136Part
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents

HEAD = "---\napiVersion: gtm.internal/v1alpha1\nkind: "
TSIG = "tsig: {name: k, secretFile: /etc/k}"
SERVER = f"rfc2136: {{server: '192.0.2.1:53', {TSIG}}}"


def publication(name: str = "one", target: str = SERVER, more: str = "", owner: str = "prod") -> str:
    return (
        f"{HEAD}DnsPublication\nmetadata: {{name: {name}}}\n"
        f"spec: {{zone: example.com, owner: {owner}, {target}{more}}}\n"
    )


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        (publication(target="ttl: 60s"), "rfc2136: set exactly one of"),
        (publication(target=f"{SERVER}, dnsEndpoint: {{folder: /x}}"), "rfc2136: set exactly one of"),
        (publication(target="rfc2136: {server: '192.0.2.1:53'}"), "tsig: is missing"),
        (publication(target=f"rfc2136: {{server: '192.0.2.1:99999', {TSIG}}}"), "port is not in 1..65535"),
        (publication(target="dnsEndpoint: {folder: x}"), "folder"),
        (publication(target="dnsEndpoint: {folder: /x}", more=", staticRecords: true"), "staticRecords"),
        (publication(target="dnsEndpoint: {namespace: dns}"), "exactly one of folder and kubernetes"),
        (publication(target="dnsEndpoint: {folder: /x, kubernetes: {}}"), "exactly one of folder and"),
        (publication(target="dnsEndpoint: {kubernetes: {context: eu}}"), "context: needs kubeconfig"),
        (publication(more=", leastShare: 2"), "leastShare"),
        (publication(more=", clusterz: [a]"), "clusters"),
    ],
)
def test_invalid_publications_are_rejected(text: str, fault: str) -> None:
    documents, findings = load_documents(text)
    assert not documents
    assert fault in str(findings[0])


@pytest.mark.parametrize("target", ["rfc2136: {server: '127.0.0.1:53'}", "rfc2136: {server: '[::1]:5300'}"])
def test_a_server_on_this_machine_needs_no_key(target: str) -> None:
    (document,), findings = load_documents(publication(target=target))
    assert not findings
    assert document.spec.rfc2136.address in {("127.0.0.1", 53), ("::1", 5300)}  # type: ignore[union-attr]


def found(*texts: str) -> list[str]:
    documents, findings = load_documents("".join(texts))
    assert not findings
    return [
        str(finding)
        for finding in analyze(documents)
        if "ublication" in str(finding) or "host" in str(finding)
    ]


def test_two_of_one_owner_into_one_zone_are_an_error_and_two_owners_are_none() -> None:
    twice = found(publication("a"), publication("b"))
    assert ["DnsPublication a already uses this server, zone and owner" in text for text in twice] == [True]
    assert twice[0].startswith("error: DnsPublication/b")
    assert not found(publication("a"), publication("b", owner="test"))
    folder = "dnsEndpoint: {folder: /x}"
    assert not found(publication("a", target=folder), publication("b", target=folder))


def test_unknown_clusters_and_localities_are_found() -> None:
    text = found(publication(more=", clusters: [eu], clientLocality: west"))
    assert "no ClientMap has a locality west" in text[0]
    assert "there is no Cluster named eu" in text[1]


def test_a_published_host_needs_no_zone() -> None:
    service = (
        f"{HEAD}GlobalService\nmetadata: {{namespace: shop, name: web}}\n"
        "spec: {hosts: [web.example.com], ports: [{name: http, port: 80}]}\n"
    )
    assert any("is in no DnsZone" in text for text in found(service))
    assert not found(service, publication())


def test_a_host_name_that_starts_with_127_needs_a_key_unless_already_stored() -> None:
    documents, findings = load_documents(publication(target="rfc2136: {server: '127.example.com:53'}"))
    assert not documents
    assert "tsig: is missing" in str(findings[0])
    assert Rfc2136Part.model_validate({"server": "127.example.com:53"}).tsig is None
