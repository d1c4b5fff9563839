# SPDX-License-Identifier: Apache-2.0
"""A real SPIRE server and our bundle endpoint, federated in both directions and both profiles."""

import re
from pathlib import Path

import pytest

from gtm.federation.bundle import parse_bundle
from gtm.federation.endpoint import ReloadingWebContext, bundle_application
from gtm.federation.fetch import BundleEndpointConfig, fetch_bundle
from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import issue_identity
from gtm.identity.mtls.ssl_context import IdentityFiles, public_server_context
from gtm.identity.spiffe_id import SpiffeId
from gtm.identity.svid import chains_to_anchor, check_leaf, load_certificate, load_pem_chain
from gtm.identity.trust_bundle import Bundle, render_bundle
from tests.support.bundle_server import make_web_pki
from tests.support.spire import DOMAIN, ENDPOINT_ID, Spire, find_spire, running_spire
from tests.support.tls_site import serving
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(find_spire() is None, reason="no SPIRE server: `.ci/setup spire` builds one"),
]

OURS = "eu.acme.test"
OUR_ENDPOINT = f"spiffe://{OURS}/gtm/bundle/endpoint"


async def spire_has(spire: Spire, bundle: Bundle) -> None:
    """Wait until SPIRE trusts exactly these authorities for our trust domain."""

    async def there() -> bool:
        _, text = await spire("bundle", "list", "-id", f"spiffe://{OURS}", "-format", "spiffe")
        start = text.find("{")
        return start >= 0 and parse_bundle(text[start:], OURS).x509_authorities == bundle.x509_authorities

    await until_answered(there)


@pytest.mark.parametrize("profile", ["https_web", "https_spiffe"])
async def test_gtm_and_spire_fetch_each_others_bundles(profile: str, tmp_path: Path) -> None:
    """SPIFFE Federation 5.2.1 and 5.2.2, against the reference implementation."""
    web, authority = make_web_pki(tmp_path / "web"), Authority.create(tmp_path / "ca", OURS)
    issue_identity(tmp_path / "ca", "bundle", "endpoint", tmp_path / "endpoint")
    served = {OURS: Bundle(OURS, authority.bundle().x509_authorities, 1, 60)}
    by_web = profile == "https_web"
    ours = (
        ReloadingWebContext(web.certificate, web.key)
        if by_web
        else public_server_context(IdentityFiles(tmp_path / "endpoint"))
    )
    certificate = f"""serving_cert_file {{
      cert_file_path = "{web.certificate}"
      key_file_path = "{web.key}"
      file_sync_interval = "1m"
    }}"""
    shows = f"""bundle_endpoint {{
      address = "127.0.0.1"
      port = PORT
      refresh_hint = "77s"
      profile "{profile}" {{ {certificate if by_web else ""} }}
    }}"""
    proves = "" if by_web else f'endpoint_spiffe_id = "{OUR_ENDPOINT}"'
    async with serving(bundle_application(lambda: served), ours) as port:
        partner = f"""federates_with "{OURS}" {{
          bundle_endpoint_url = "https://localhost:{port}/{OURS}"
          bundle_endpoint_profile "{profile}" {{ {proves} }}
        }}"""
        trust = {"SSL_CERT_FILE": str(web.ca_certificate)}
        federation = f"federation {{ {shows}\n{partner} }}"
        async with running_spire(tmp_path / "spire", DOMAIN, federation, trust) as spire:
            theirs = parse_bundle((await spire("bundle", "show", "-format", "spiffe"))[1], DOMAIN)
            if not by_web:
                first = tmp_path / "first.json"
                first.write_text(render_bundle(served[OURS]))
                words = ("-id", f"spiffe://{OURS}", "-path", str(first), "-format", "spiffe")
                assert (await spire("bundle", "set", *words))[0] == 0
            # From SPIRE to us.
            endpoint_id = None if by_web else SpiffeId.parse(ENDPOINT_ID)
            endpoint = BundleEndpointConfig(trust_domain=DOMAIN, url=spire.url, spiffe_id=endpoint_id)
            fetched = await fetch_bundle(endpoint, theirs, web_context=web.client())
            assert fetched.x509_authorities == theirs.x509_authorities
            assert fetched.refresh_hint_s == 77
            # From us to SPIRE, also after our authority was replaced: old and new first.
            await spire("federation", "refresh", "-id", f"spiffe://{OURS}")
            await spire_has(spire, served[OURS])
            new = Authority.create(tmp_path / "new", OURS).bundle().x509_authorities
            served[OURS] = Bundle(OURS, (*served[OURS].x509_authorities, *new), 2, 60)
            assert (await spire("federation", "refresh", "-id", f"spiffe://{OURS}"))[0] == 0
            await spire_has(spire, served[OURS])
            # What SPIRE issues is what we believe.
            _, minted = await spire("x509", "mint", "-spiffeID", f"spiffe://{DOMAIN}/gateway")
            pem = "".join(
                re.findall(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n", minted, re.S)
            )
            leaf = load_pem_chain(pem.encode())[0]
            assert str(check_leaf(leaf)) == f"spiffe://{DOMAIN}/gateway"
            assert chains_to_anchor([leaf], [load_certificate(der) for der in fetched.x509_authorities])
