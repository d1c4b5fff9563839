# SPDX-License-Identifier: Apache-2.0
"""DNS resources as people type them."""

import dns.rdata
import pytest
import yaml

from gtm.control.writes.findings import findings_of
from gtm.dns.zone import zone_from_document
from gtm.policy.load import load_documents
from gtm.store import codec

SOA = {"mname": "ns1.shop.test", "rname": "hostmaster.shop.test"}
TARGETS = [{"cluster": "fra", "address": "192.0.2.1"}]


def load(zone=None, service=None):
    records = [{"name": "ns1", "type": "A", "values": ["192.0.2.53"]}, *(zone or {}).pop("records", ())]
    zone = {"origin": "shop.test", "soa": SOA, "ns": ["ns1.shop.test"], "records": records, **(zone or {})}
    service = {"hosts": ["www.shop.test"], "targets": TARGETS, "healthCheck": {}, **(service or {})}
    resources = [
        {"kind": "DnsZone", "metadata": {"name": "shop"}, "spec": zone},
        {"kind": "GlobalService", "metadata": {"namespace": "shop", "name": "web"}, "spec": service},
    ]
    text = yaml.safe_dump_all({"apiVersion": "gtm.internal/v1alpha1", **resource} for resource in resources)
    documents, findings = load_documents(text)
    findings = findings_of(documents, {}, load_findings=findings)
    return documents, [str(finding) for finding in findings if finding.severity != "info"]


def served(document, name, rtype):
    number = dns.rdatatype.from_text(rtype)
    (rdata,) = zone_from_document(document).records[dns.name.from_text(name).to_wire()][number].rdatas
    return dns.rdata.from_wire("IN", number, rdata, 0, len(rdata))


def record(rtype, value, name="x"):
    return {"records": [{"name": name, "type": rtype, "values": [value]}]}


@pytest.mark.parametrize(
    ("value", "strings"),
    [
        ("v=DMARC1; p=reject", [b"v=DMARC1; p=reject"]),
        ("v=spf1 mx -all", [b"v=spf1 mx -all"]),
        ('say "hi" (twice', [b'say "hi" (twice']),
        ("from a YAML block\n", [b"from a YAML block"]),
        ("", [b""]),
        ("k" * 255, [b"k" * 255]),
        ("é" * 200, [("é" * 200).encode()[:255], ("é" * 200).encode()[255:]]),
        ('"one" "two"', [b"one", b"two"]),
        ('( "v=DKIM1; "\n  "p=abc" ) ; from opendkim', [b"v=DKIM1; ", b"p=abc"]),
        (r"\# 2 0161", [b"a"]),
    ],
)
def test_quoted_and_unquoted_txt_values_are_served_as_intended(value, strings):
    (zone, _), findings = load(record("TXT", value))
    assert (list(served(zone, "x.shop.test", "TXT").strings), findings) == (strings, [])


@pytest.mark.parametrize(
    ("rtype", "value", "warning"),
    [
        ("CNAME", "pages.hosting.test", "no final dot, so it is served as pages.hosting.test.shop.test;"),
        ("MX", "10 mx.mail.test", 'write "mx.mail.test."'),
        ("SRV", "0 5 5060 sip.voice.test", "no final dot"),
        ("HTTPS", "0 shop.cdn.test", "no final dot"),
        ("CNAME", "ns1.shop.test", "you probably meant ns1.shop.test."),
        ("CAA", "0 issue ca.test; account=1", "is a comment"),
        ("TXT", r"v=DMARC1\; p=reject", "backslash"),
        ("TXT", "p=abc\ndef", "line break"),
        ("TXT", "“v=spf1 -all”", "typographic quotes"),
    ],
)
def test_a_value_that_probably_means_something_else_gets_one_warning(rtype, value, warning):
    _, (finding,) = load(record(rtype, value))
    assert finding.startswith("warning")
    assert warning in finding


@pytest.mark.parametrize("target", ["pages.hosting.test.", "www", "@", "mail.eu"])
def test_a_clear_target_gets_no_warning(target):
    records = record("CNAME", target)["records"] + record("A", "192.0.2.25", "mail.eu")["records"]
    assert load({"records": records})[1] == []


@pytest.mark.parametrize(
    ("rname", "stored", "expected"),
    [
        ("Hostmaster@shop.test", "hostmaster.shop.test", "hostmaster.shop.test."),
        ("hostmaster.shop.test.", "hostmaster.shop.test", "hostmaster.shop.test."),
        ("dns.team+gtm@shop.test", "dns.team+gtm@shop.test", r"dns\.team+gtm.shop.test."),
    ],
)
def test_the_soa_rname_may_be_an_email_address(rname, stored, expected):
    (zone, _), _ = load({"origin": "Shop.test.", "soa": {**SOA, "rname": rname}})
    assert zone.spec.soa.rname == stored
    assert served(zone, "shop.test", "SOA").rname.to_text() == expected


def test_numbers_are_seconds_and_are_stored_with_a_unit():
    def resources(ttl, interval):
        zone = {"nsTtl": ttl, "records": [{"name": "x", "type": "A", "ttl": ttl, "values": ["192.0.2.1"]}]}
        documents, findings = load(
            zone, {"healthCheck": {"interval": interval}, "dns": {"ttl": {"max": ttl}}}
        )
        assert not findings
        return [codec.encode(document) for document in documents]

    assert resources(300, 5) == resources("300", "5") == resources("5m", "5s")


@pytest.mark.parametrize(
    ("ttl", "limits"),
    [
        (300, (300, 300)),
        ("5s", (5, 5)),
        ({"max": "10s"}, (10, 10)),
        ({"min": 120}, (120, 120)),
        ({"max": 30}, (20, 30)),
    ],
)
def test_setting_one_ttl_limit_adjusts_the_default_of_the_other(ttl, limits):
    (_, service), _ = load(service={"dns": {"ttl": ttl}})
    assert (service.spec.dns.ttl.min, service.spec.dns.ttl.max) == limits


@pytest.mark.parametrize(
    ("service", "message"),
    [
        ({"healthCheck": {"interval": 2000}}, "write 2000s or 2000ms"),
        ({"healthCheck": {"timeout": True}}, "is not a duration"),
        ({"dns": {"ttl": {"min": 30, "max": 10}}}, "is above max"),
        ({"dns": {"ttl": "soon"}}, "is not a duration"),
        ({"targets": [{"cluster": "fra", "address": "192.0.2.1O"}]}, "resolved as a host name"),
        ({"targets": [{"cluster": "fra", "address": "192.0.2-1"}]}, "resolved as a host name"),
    ],
)
def test_a_doubtful_setting_is_reported(service, message):
    _, (finding,) = load(service=service)
    assert message in finding


def test_a_host_name_that_starts_with_an_address_gets_no_warning():
    assert load(service={"targets": [{"cluster": "fra", "address": "192.0.2.1.lb.test"}]})[1] == []


def test_a_record_that_hides_a_name_from_a_wildcard_host_gets_a_warning():
    def findings(name, *hosts):
        return load(record("TXT", "token", name), {"hosts": ["*.apps.shop.test", *hosts]})[1]

    (finding,) = findings("_acme-challenge.a.apps")
    assert "makes a.apps.shop.test exist" in finding
    assert findings("_acme-challenge.a.apps", "a.apps.shop.test") == findings("_acme-challenge.apps") == []
