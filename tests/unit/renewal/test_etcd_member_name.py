# SPDX-License-Identifier: Apache-2.0
"""Only etcd members get a name that opens the peer port."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509

from gtm.identity.ca.certificates import build_subject, new_leaf
from gtm.identity.ca.operations import KINDS, init_trust_domain, issue_identity
from gtm.model.errors import ConfigError, WireError
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import IdentitySecret

NOW = datetime.now(UTC)
DAY = timedelta(days=1)


@pytest.mark.parametrize(
    "dns_name", ["etcd.gtm.internal", "ETCD.gtm.Internal.", "*.gtm.internal", "gtm-etcd.gtm.svc"]
)
def test_other_kinds_cannot_request_the_name(tmp_path, dns_name):
    init_trust_domain(tmp_path / "ca", "control.test")
    ca = CaSecret.create("control.test", NOW)
    for kind in KINDS.keys() - {"etcd"}:
        name = "gtm/etcd" if kind == "workload" else "etcd"
        with pytest.raises(ConfigError, match="opens etcd's peer port"):
            issue_identity(tmp_path / "ca", kind, name, tmp_path / "out", extra_dns_names=[dns_name])
        with pytest.raises(WireError, match="opens etcd's peer port"):
            IdentitySecret.issue(ca, kind, name, NOW, dns_names=[dns_name])
    issue_identity(tmp_path / "ca", "etcd", "eu", tmp_path / "out", extra_dns_names=[dns_name])


@pytest.mark.parametrize(
    ("kind", "expected"), [("etcd", ["etcd.gtm.internal", "eu.test"]), ("manager", ["eu.test"])]
)
def test_renewal_keeps_the_name_only_for_members(kind, expected):
    ca = CaSecret.create("control.test", NOW)
    uri = x509.UniformResourceIdentifier(f"spiffe://control.test/gtm/{kind}/eu")
    names = x509.SubjectAlternativeName([uri, x509.DNSName("etcd.gtm.internal"), x509.DNSName("eu.test")])
    leaf = new_leaf(build_subject(""), names, ca.signer(NOW), NOW, NOW + DAY)
    renewed = IdentitySecret((leaf.certificate,), leaf.key, ca.bundle_pem).renew_if_due(ca, NOW + DAY, DAY)
    names = renewed.chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == expected
