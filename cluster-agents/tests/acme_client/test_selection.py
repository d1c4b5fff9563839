# SPDX-License-Identifier: Apache-2.0
"""Which settings allow ACME, which hosts get an order, and which certificates the gateways get."""

import time
from base64 import b64decode

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from pydantic import ValidationError

from gtm.settings.acme import AcmeSettings
from gtm_agent.acme.certificates import AcmeCertificates
from gtm_agent.acme.schedule import Schedule, Step, next_step, order_failed, order_started
from gtm_agent.acme.storage import AcmeStorage, HostRecord
from gtm_agent.gateways.assignment_cache import AssignmentCache
from gtm_agent.gateways.config_merger import ConfigMerger
from gtm_agent.settings import AgentSettings, GatewaySettings
from tests.support.acme_site import HOST, AcmeSite, zone
from tests.support.gateway_world import service_document
from tests.support.host_certificates import secret_data

ACME = {"directory": "https://127.0.0.1:1/dir", "accept_terms": True}
SETTINGS = AcmeSettings(**ACME)


def with_zones(site):
    site.certificates.set_zones(site.world)
    site.certificates.refresh()
    return site


def save(state_dir, host=HOST, names=(HOST,), **fields):
    chain, key = (b64decode(pem).decode() for pem in secret_data("saved", *names).values())
    fields = {"directory_url": SETTINGS.directory_url} | fields
    AcmeStorage(state_dir).save(HostRecord(host=host, chain=chain, key=key, **fields))


def test_it_orders_only_for_its_own_http_services_in_zones_that_allow_it(tmp_path):
    hosts = [
        HOST,
        "*.apps.shop.example.com",
        "a.unset.example.com",
        "a.off.example.com",
        "a.elsewhere.example",
    ]
    documents = [
        *(zone(), zone("unset", None), zone("off", {"gateways": False})),
        service_document("shop/web", hosts),
        service_document("shop/remote", ["remote.shop.example.com"]),
        service_document("shop/db", ["db.shop.example.com"], protocol="TCP", port=5432),
        service_document("shop/tls", ["tls.shop.example.com"], protocol="TLS", port=443),
    ]
    site = AcmeSite(tmp_path, SETTINGS, documents, exported=("shop/web", "shop/db", "shop/tls"))
    assert site.orders.keys() == set(hosts)
    assert not site.certificates.zones_to_order
    with_zones(site)
    assert site.certificates.zones_to_order.keys() == set(hosts[:2])
    assert site.orders.keys() == set(hosts[:3])
    assert "DnsZone unset does not set acme.gateways" in site.orders[hosts[2]].error


@pytest.mark.parametrize(
    ("hours", "orders", "serves"), [(0, False, False), (20, True, False), (25, True, True)]
)
def test_a_certificate_file_wins_until_it_expires(tmp_path, monkeypatch, hours, orders, serves):
    for name, pem in secret_data("file", "*.shop.example.com").items():
        (tmp_path / name).write_bytes(b64decode(pem))
    save(tmp_path)
    monkeypatch.setattr(time, "time", lambda now=time.time: now() + hours * 3600)
    files = {"public_certificate": tmp_path / "tls.crt", "public_key": tmp_path / "tls.key"}
    site = with_zones(AcmeSite(tmp_path, SETTINGS, **files))
    assert (HOST in site.orders, HOST in site.offered) == (orders, serves)


def test_another_ca_is_asked_at_once_and_the_certificate_is_served_meanwhile(tmp_path):
    save(tmp_path, directory_url="https://127.0.0.1:2/dir", schedule=Schedule(retry_s=1e10), order_url="old")
    site = AcmeSite(tmp_path, SETTINGS)
    record = site.certificates.records[HOST]
    assert (record.schedule, record.order_url) == (Schedule(), "")
    assert HOST in site.offered


def test_a_damaged_file_affects_only_its_host(tmp_path):
    long_host = f"{'a' * 60}.{'b' * 60}.{'c' * 60}.{'d' * 50}.shop.example.com"
    save(tmp_path, long_host, [long_host])
    save(tmp_path, names=["other.example.com"])
    (tmp_path / "acme/torn.json").write_text("{")
    site = AcmeSite(tmp_path, SETTINGS, [zone(), service_document("shop/web", [HOST, long_host])])
    assert site.offered.keys() == {long_host}


@pytest.mark.parametrize(
    ("changes", "gateway", "message"),
    [
        ({"acme": {"accept_terms": True}}, {}, "directory"),
        ({"acme": {"directory": "letsencrypt"}}, {}, "accept_terms"),
        ({"acme": ACME | {"accept_terms": False}}, {}, "must be true"),
        ({"acme": ACME | {"directory": "http://127.0.0.1/dir"}}, {}, "https:// URL"),
        ({"sources": [{"kubernetes": {}}]}, {}, "use cert-manager"),
        ({"gateways": []}, {}, "no gateway"),
        ({}, {"public": 80, "public_http": 0}, "serves plain HTTP on port 80"),
        ({}, {"public_secret": "mine"}, "conflicts with public_secret"),
    ],
)
def test_invalid_settings(changes, gateway, message):
    valid_gateway = {"name": "gw", "address": "192.0.2.10", "public": 443, "public_http": 80}
    settings = {
        "cluster": "eu",
        "etcd": {"endpoints": ["127.0.0.1:2379"]},
        "managers": ["127.0.0.1:1"],
        "xds": {"listen": "127.0.0.1:2"},
        "state_dir": "state",
        "identity": {"dir": "identity"},
        "sources": [{"static": {"registered_servers": True}}],
        "gateways": [valid_gateway],
    }
    assert AgentSettings.model_validate(settings).acme is None
    assert AgentSettings.model_validate(settings | {"acme": ACME}).acme == SETTINGS
    with pytest.raises(ValidationError, match=message):
        AgentSettings.model_validate(
            settings | {"acme": ACME, "gateways": [valid_gateway | gateway]} | changes
        )


def test_saved_certificates_reach_the_merger_before_the_event_loop_runs(tmp_path):
    save(tmp_path)
    gateways = [GatewaySettings(name="gw", address="192.0.2.10", public=443, public_http=80)]
    AssignmentCache(tmp_path).save(AcmeSite(tmp_path, SETTINGS).assignment, "eu")
    merger = ConfigMerger([], {}, None, AssignmentCache(tmp_path), CollectorRegistry())
    AcmeCertificates(SETTINGS, gateways, tmp_path, merger, lambda _: None)
    assert [each.hostname for each in merger.host_certificates()] == [HOST]


@pytest.mark.parametrize("retry_after_s", [0, 600])
@pytest.mark.parametrize("change", ["nothing", "path", "content", "removal"])
def test_a_change_of_the_ca_file_ends_the_backoff_but_not_the_cas_wait(tmp_path, change, retry_after_s):
    def start(ca_file):
        return AcmeSite(tmp_path, AcmeSettings(**ACME, ca_file=ca_file)).certificates

    def step(after_s):
        return next_step(certificates.record_of(HOST).schedule, now_s + after_s)

    now_s, ca_file, other_file = time.time(), tmp_path / "ca.pem", tmp_path / "other.pem"
    for path in (ca_file, other_file):
        path.write_text("wrong")
    certificates = start(ca_file)
    failed = order_failed(Schedule(attempts=10), now_s, "unknown CA", retry_after_s)
    certificates.storage.save(replace(certificates.record_of(HOST), schedule=failed))

    certificates = start({"path": other_file, "removal": None}.get(change, ca_file))
    if change == "content":
        ca_file.write_text("right")
        certificates.refresh()
    assert step(retry_after_s + 1) is (None if change == "nothing" else Step.ORDER)
    assert not retry_after_s or step(retry_after_s - 1) is None

    record = certificates.record_of(HOST)
    certificates.set_record(replace(record, schedule=order_started(record.schedule, now_s + 601)))
    assert step(602) is None, "one change allows one attempt"
