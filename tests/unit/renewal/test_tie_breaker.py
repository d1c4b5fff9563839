# SPDX-License-Identifier: Apache-2.0
"""Only the tie-breaker's current member key can get the next member certificate."""

from dataclasses import replace
from datetime import timedelta

import pytest

from gtm.model.errors import WireError
from gtm.renewal import agent_request
from gtm.renewal.ca_secret import CaSecret
from gtm.renewal.identity_secret import DEFAULT_LIFETIME, IdentitySecret
from gtm.renewal.tie_breaker_request import TieBreakerHost, build_signing_request, sign_request
from tests.unit.renewal.fleet import START

_CA = CaSecret.create("control.test", START)
_HOST = TieBreakerHost("ap", "2001:db8::7")


def _identity(kind="etcd", name="ap", ca=_CA, address=_HOST.address, now=START):
    return agent_request.with_pending_key(IdentitySecret.issue(ca, kind, name, now, ip_addresses=[address]))


def test_a_member_renews_for_a_year_with_new_keys():
    identity = _identity()
    for day in range(10, 370, 10):
        now = START + timedelta(days=day)
        response = sign_request(_HOST, "etcd", build_signing_request(identity), _CA, now, DEFAULT_LIFETIME)
        renewed = agent_request.accept_response(identity, response, _CA, now)
        assert (renewed.key, renewed.not_after) == (identity.pending_key, now + DEFAULT_LIFETIME)
        identity = agent_request.with_pending_key(renewed)


_REJECTED = {
    "the witness": _identity("dns"),
    "another member": _identity(name="eu"),
    "a replaced VM": _identity(address="192.0.2.1"),
    "another CA": _identity(ca=CaSecret.create("control.test", START)),
    "an expired certificate": _identity(now=START - timedelta(days=31)),
    "the certificate without its key": replace(_identity("dns"), chain=_identity().chain),
}


@pytest.mark.parametrize("requester", _REJECTED)
def test_other_requesters_are_rejected(requester):
    request = build_signing_request(_REJECTED[requester])
    with pytest.raises(WireError):
        sign_request(_HOST, "etcd", request, _CA, START, DEFAULT_LIFETIME)


def test_a_request_without_a_proof_is_rejected():
    request = agent_request.build_signing_request(_identity().pending_key)
    with pytest.raises(WireError):
        sign_request(_HOST, "etcd", request, _CA, START, DEFAULT_LIFETIME)
