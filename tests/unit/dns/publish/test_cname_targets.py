# SPDX-License-Identifier: Apache-2.0
"""CNAME targets, wildcard hosts and partial address families in DNSEndpoint objects."""

from gtm.dns.publish.desired import PublicationInputs
from gtm.dns.publish.external_dns import endpoint_objects
from gtm.model.document import DnsPublicationSpec
from tests.support.dns import plan
from tests.support.dns_targets import targets

WWW = "www.shop.test"


def publish(service, before=None, weights="aws", **more):
    part = {"folder": "/unused", "weights": weights}
    spec = DnsPublicationSpec.model_validate({"zone": "shop.test", "owner": "o", "dnsEndpoint": part} | more)
    published = {before.object_name: before.body} if before else {}
    inputs = PublicationInputs(plan=plan(web=service))
    objects, findings = endpoint_objects("p", spec, spec.dns_endpoint, inputs, published)
    (made,) = objects.values()
    return made, findings


def test_cnames_are_weighted_and_a_departed_one_gets_weight_zero():
    sites = {"b": ("b.test",)}
    first, _ = publish(targets("*.shop.test", cdn=60, b=40, sites=sites))
    assert first.host == "*.shop.test"
    assert first.record_lines == ("CNAME 20 b:40 b.test", "CNAME 20 cdn:60 shop.cdn.test")
    second, _ = publish(targets("*.shop.test", b=100, sites=sites), first)
    assert second.record_lines == ("CNAME 20 b:100 b.test", "CNAME 20 cdn:0 shop.cdn.test")


def test_a_mixed_name_has_one_kind_of_record():
    made, findings = publish(targets(WWW, cdn=60, fra=40), weights="none")
    assert made.record_lines == ("CNAME 20 shop.cdn.test",)
    assert "a CNAME cannot share a name" in findings[0]
    made, _ = publish(targets(WWW, cdn=40, fra=60), made, weights="none")
    assert (made.record_lines, made.withdrawn_types) == (("A 20 192.0.2.11 192.0.2.12",), ("CNAME",))


def test_an_apex_that_cannot_be_flattened_keeps_its_records():
    first, _ = publish(targets("shop.test", fra=100))
    second, findings = publish(targets("shop.test", cdn=100), first)
    assert second.record_lines == first.record_lines != ()
    assert "must be flattened" in findings[0]


def test_a_partial_family_is_withheld_unless_it_is_already_published():
    canary = targets(WWW, fra=99, nyc=1)
    assert not any(line.startswith("AAAA") for line in publish(canary)[0].record_lines)
    made, findings = publish(canary, publish(targets(WWW, nyc=100))[0])
    assert "AAAA 20 nyc:100 2001:db8::21" in made.record_lines
    assert "the AAAA records distort the weights" in findings[0]


def test_unpublished_clusters_do_not_withhold_a_family():
    made, _ = publish(targets(WWW, fra=99, six=1), clusters=["six"])
    assert made.record_lines == ("AAAA 20 six:100 2001:db8::31",)
