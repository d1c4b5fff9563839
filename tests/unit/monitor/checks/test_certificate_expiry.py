# SPDX-License-Identifier: Apache-2.0
"""Checks notice a certificate whose renewal has stopped, and no other."""

import time
from contextlib import closing
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.monitor.checks import tls, tls_expiry
from gtm.monitor.checks.tls_chain import parse_chain
from tests.support.checked_servers import Site, server_context
from tests.support.dated_certificates import DatedCertificate
from tests.unit.monitor.checks.test_protocols import prepare

HOST = "www.shop.test"
ROOT = DatedCertificate("root", days=3650, left=3000)
VERIFIED, UNVERIFIED = {"ca": ROOT.pem.decode()}, {"insecureSkipVerify": True}
DAY_S = 86400


def reported(check):
    return [certificate.fingerprint for certificate in check._checker.certificates.overdue()]


@pytest.fixture
def clock(monkeypatch):
    """Moves the clocks of the code under test. OpenSSL keeps the real one."""
    ahead = SimpleNamespace(unix_s=0.0, monotonic_s=0.0)
    shifted = SimpleNamespace(
        time=lambda: time.time() + ahead.unix_s, monotonic=lambda: time.monotonic() + ahead.monotonic_s
    )
    for module in (tls, tls_expiry):
        monkeypatch.setattr(module, "time", shifted)
    return ahead


@given(st.integers(1, 18_000), st.integers(-5000, 2_000_000))
def test_dates_agree_with_cryptography(days, left):
    made = DatedCertificate(HOST, days=days, left=left)
    leaf = parse_chain([made.der], is_verified=True).leaf
    assert leaf.dates.from_s == made.certificate.not_valid_before_utc.timestamp()
    assert leaf.dates.until_s == made.certificate.not_valid_after_utc.timestamp()
    assert leaf.fingerprint == made.fingerprint


@given(st.integers(0, 200), st.binary(max_size=4), st.integers(0, 400))
def test_a_damaged_certificate_raises_nothing(position, damage, length):
    damaged = (ROOT.der[:position] + damage + ROOT.der[position + len(damage) :])[:length]
    chain = parse_chain([damaged, damaged], is_verified=False)
    assert chain is None or chain.leaf.dates.from_s <= chain.leaf.dates.until_s


@pytest.mark.parametrize("settings", [VERIFIED, UNVERIFIED], ids=["verified", "unverified"])
@pytest.mark.parametrize(
    ("days", "left", "is_overdue"),
    [(365, 15, False), (90, 29, False), (90, 13, True), (6, 2, False), (6, 0.9, True), (0.5, 0.16, False)],
)
async def test_the_warning_depends_on_the_lifetime(tmp_path, settings, days, left, is_overdue):
    leaf = DatedCertificate(HOST, days=days, left=left, issuer=ROOT)
    async with Site().running(tls=server_context(leaf.save(tmp_path))) as site:
        with closing(prepare(site.port, protocol="HTTPS", tls=settings)) as check:
            assert await check.run() is None
            assert reported(check) == [leaf.fingerprint] * is_overdue
    assert reported(check) == [], "a removed check reports nothing"


@pytest.mark.parametrize("settings", [VERIFIED, UNVERIFIED], ids=["verified", "unverified"])
@pytest.mark.parametrize(("leaf_days", "is_overdue"), [(90, True), (0.5, False)])
async def test_an_issuer_counts_if_it_expires_first(tmp_path, settings, leaf_days, is_overdue):
    issuer = DatedCertificate("issuer", days=7, left=1, issuer=ROOT)
    leaf = DatedCertificate(HOST, days=leaf_days, left=leaf_days / 2, issuer=issuer)
    async with Site().running(tls=server_context(leaf.save(tmp_path))) as site:
        check = prepare(site.port, protocol="HTTPS", tls=settings)
        assert await check.run() is None
    assert reported(check) == [issuer.fingerprint] * is_overdue


@pytest.mark.parametrize("is_verified", [True, False])
async def test_an_expired_root_that_clients_ignore_raises_nothing(tmp_path, is_verified):
    issuer = DatedCertificate("issuer", days=900, left=500, issuer=DatedCertificate("old", left=-9))
    leaf = DatedCertificate(HOST, issuer=issuer)
    async with Site().running(tls=server_context(leaf.save(tmp_path))) as site:
        settings = {"ca": issuer.pem.decode()} if is_verified else UNVERIFIED
        check = prepare(site.port, protocol="HTTPS", tls=settings)
        assert await check.run() is None
    assert reported(check) == []


@pytest.mark.parametrize("is_renewed", [True, False])
async def test_an_old_session_neither_raises_nor_hides_a_warning(tmp_path, clock, is_renewed):
    leaf = DatedCertificate(HOST, left=15, issuer=ROOT)
    context, renewed = server_context(leaf.save(tmp_path)), DatedCertificate(HOST, issuer=ROOT).save(tmp_path)
    async with Site().running(tls=context) as site:
        with closing(prepare(site.port, protocol="HTTPS", tls=VERIFIED, busy=True)) as check:
            assert await check.run() is None
            if is_renewed:
                context.load_cert_chain(renewed)
            clock.unix_s = 2 * DAY_S
            assert reported(check) == []
            assert [await check.run(), await check.run()] == [None, None]
            assert reported(check) == ([] if is_renewed else [leaf.fingerprint])
            context.load_cert_chain(renewed)
            clock.monotonic_s = tls.MAX_SESSION_AGE_S
            assert await check.run() is None
            assert reported(check) == []


async def test_a_warning_outlasts_a_short_outage_only(tmp_path, clock):
    leaf = DatedCertificate(HOST, left=3, issuer=ROOT)
    async with Site().running(tls=server_context(leaf.save(tmp_path))) as site:
        check = prepare(site.port, protocol="HTTPS", tls=VERIFIED)
        await check.run()
    assert await check.run() == "connect refused"
    assert reported(check) == [leaf.fingerprint]
    clock.monotonic_s = 2 * tls_expiry.MEMORY_S
    assert reported(check) == []


async def test_min_validity_fails_a_check_only_after_the_request_has_passed(tmp_path):
    context = server_context(DatedCertificate(HOST, left=3, issuer=ROOT).save(tmp_path))
    async with Site().running(tls=context) as site:
        check = prepare(site.port, protocol="HTTPS", tls={**VERIFIED, "minValidity": "7d"})
        assert (await check.run(), check.fails_only_min_validity) == ("certificate expires within 7d", True)
        site.response = b"HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n"
        assert (await check.run(), check.fails_only_min_validity) == ("HTTP 503", False)
