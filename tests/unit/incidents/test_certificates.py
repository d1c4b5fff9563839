# SPDX-License-Identifier: Apache-2.0
"""When a certificate becomes an incident."""

import time

import pytest

from gtm.identity.sources.expiry import chain_dates
from gtm.incidents.certificates import certificate_incidents, overdue_certificates
from gtm.incidents.facts import LocalProcessHealth
from gtm.model.errors import ConfigError
from gtm.model.expiry import CertificateDates
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.takeover.local_member import require_valid_certificates
from tests.support.expiry import DAY_S, redate, with_dates
from tests.support.pki import CONTROL, make_pki


def incidents(certificates, now_s):
    facts = LocalProcessHealth(unix_time_s=now_s, certificates=certificates)
    return [(incident.kind, incident.severity) for incident in certificate_incidents(World(), facts)]


@pytest.mark.parametrize(
    ("lifetime_s", "left_s", "severity"),
    [
        pytest.param(3600, 1440, None, id="SPIRE with jitter"),
        pytest.param(3600, 1200 - 120, None, id="cert-manager and a slow kubelet"),
        pytest.param(90 * DAY_S, 15 * DAY_S - 120, None, id="renewBefore 360h"),
        (30 * DAY_S, 4 * DAY_S, "warning"),
        (30 * DAY_S, 3600, "critical"),
        (30 * DAY_S, -1, "critical"),
        (300, 40, "warning"),
    ],
)
def test_thresholds_follow_the_lifetime(lifetime_s, left_s, severity):
    found = incidents([CertificateDates.of_leaf("m1", 0, lifetime_s)], lifetime_s - left_s)
    assert found == ([("certificate-expiring", severity)] if severity else [])


def test_heartbeats_of_old_and_new_releases_count_once():
    own, gateway = (CertificateDates.of_leaf(name, 1, 100) for name in ("us", "us (gateway)"))
    fields = {"instance": "i", "sequence": 1, "identity_from_s": 1, "identity_until_s": 100}
    heartbeats = {
        "eu": WitnessHeartbeat(**fields),
        "us": WitnessHeartbeat(**fields, overdue_certificates=(own, gateway)),
    }
    assert [dates.name for dates in overdue_certificates(heartbeats, (), 99)] == ["eu", "us", "us (gateway)"]


def test_only_the_root_in_use_counts(tmp_path):
    old, new = (make_pki(tmp_path / name).manager().load() for name in ("old", "new"))

    def kinds(identity, age_s, left_s, other_roots=b""):
        root = with_dates(old.bundle_pem, tmp_path / "old/authorities" / CONTROL / "root.key", -age_s, left_s)
        dates = chain_dates("m1", identity.chain_pem, root + other_roots)
        return [kind for kind, _ in incidents(dates, time.time())]

    assert kinds(old, 3650 * DAY_S, 20 * DAY_S) == ["root-expiring"]
    assert kinds(old, 3650 * DAY_S, DAY_S, new.bundle_pem) == ["root-expiring"], "a stuck rotation"
    assert not kinds(new, 3650 * DAY_S, -60, new.bundle_pem), "a retired root"
    assert not kinds(old, 21 * 3600, 3 * 3600, new.bundle_pem), "SPIRE's daily rotation"


def test_a_stopped_member_is_checked_by_its_files(tmp_path):
    pki = make_pki(tmp_path)
    settings = {"ETCD_NAME": "eu", "ETCD_PEER_CERT_FILE": str(pki.etcd().svid_path)}
    require_valid_certificates(settings)
    redate(pki, pki.etcd(), -DAY_S, -60)
    with pytest.raises(ConfigError, match=r"etcd member eu .*svid.pem\) expired at .*gtm ca renew"):
        require_valid_certificates(settings)


@pytest.mark.parametrize(("written_s", "names"), [(20, []), (95, ["eu"])])
def test_a_heartbeat_from_before_an_outage_does_not_show_a_missed_renewal(written_s, names):
    heartbeat = WitnessHeartbeat(
        instance="i", sequence=1, wall_time_s=written_s, identity_from_s=1, identity_until_s=100
    )
    assert [dates.name for dates in overdue_certificates({"eu": heartbeat}, (), 300)] == names
