# SPDX-License-Identifier: Apache-2.0
"""Tokens of an identity provider, against a real key server whose keys change, vanish and come back."""

import time
from collections.abc import AsyncIterator
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from gtm.api.auth.oidc import REFRESH_S, RETRY_S, OidcVerifier
from gtm.api.http.responses import Forbidden, Unauthenticated, UpstreamError
from gtm.api.roles import Role
from gtm.api.settings import OidcSettings
from tests.support.identity_provider import Provider


@pytest.fixture
async def provider() -> AsyncIterator[Provider]:
    made = Provider()
    await made.start()
    yield made
    await made.stop()


def verifier(provider: Provider, **changes: Any) -> OidcVerifier:
    roles = {"oncall": "operator", "owners": "admin"}
    return OidcVerifier(
        OidcSettings.model_validate({"issuer": provider.issuer, "audience": "gtm", "roles": roles} | changes)
    )


@pytest.mark.parametrize(
    ("groups", "namespaces"),
    [(["shop", "staff"], ("shop",)), (["shop", "bank"], ("bank", "shop")), (["shop", "oncall"], None)],
)
async def test_groups_add_namespaces_but_a_viewer_group_lifts_no_limit(provider, groups, namespaces):
    roles = {team: {"role": "operator", "namespaces": [team]} for team in ("shop", "bank")}
    roles |= {"staff": "viewer", "oncall": "operator"}
    caller = await verifier(provider, roles=roles).verify(provider.token(groups=groups), 0.0)
    assert (caller.role, caller.namespaces) == (Role.OPERATOR, namespaces)


async def test_the_highest_role_of_the_claim_counts(provider: Provider) -> None:
    judge = verifier(provider)
    caller = await judge.verify(provider.token(), 0.0)
    assert (caller.name, caller.role) == ("ann", Role.OPERATOR)
    both = provider.token(groups=["guests", "oncall", "owners"])
    assert (await judge.verify(both, 0.0)).role is Role.ADMIN
    nested = verifier(provider, role_claim="realm.roles", name_claim="email")
    caller = await nested.verify(provider.token(realm={"roles": "owners"}, email="ann@example.com"), 0.0)
    assert (caller.name, caller.role) == ("ann@example.com", Role.ADMIN)
    with pytest.raises(Forbidden, match=r"ann has no role: .*groups claim contains guests"):
        await judge.verify(provider.token(groups=["guests"]), 0.0)
    with pytest.raises(Forbidden, match="contains nothing"):
        await judge.verify(provider.token(groups=None), 0.0)


@pytest.mark.parametrize(
    "claims",
    [
        {"aud": "another"},
        {"aud": None},
        {"iss": "https://evil.example.com"},
        {"exp": time.time() - 3600},
        {"exp": None},
        {"nbf": time.time() + 3600},
        {"sub": None},
    ],
    ids=lambda claims: next(iter(claims)),
)
async def test_a_token_for_others_or_of_another_time_is_refused(
    provider: Provider, claims: dict[str, Any]
) -> None:
    with pytest.raises(Unauthenticated):
        await verifier(provider).verify(provider.token(**claims), 0.0)


async def test_no_token_chooses_a_weaker_proof(provider: Provider) -> None:
    judge, good = verifier(provider), provider.token()
    claims = jwt.decode(good, options={"verify_signature": False})
    unsigned = jwt.encode(claims, None, "none", headers={"kid": "k1"})
    secret = jwt.Key.load("a secret of thirty-two characters", "HS256")
    by_public_key = jwt.encode(claims, secret, "HS256", headers={"kid": "k1"})
    head, body, signature = good.split(".")
    stranger = Provider()
    stranger.issuer = provider.issuer
    for token in (unsigned, by_public_key, f"{head}.{body}.", f"{head}.{body}.{signature[::-1]}"):
        with pytest.raises(Unauthenticated):
            await judge.verify(token, 0.0)
    for token in (stranger.token(), "", "a.b.c", "x" * 100):
        with pytest.raises(Unauthenticated):
            await judge.verify(token, 0.0)


@pytest.mark.parametrize(
    "said", [b"", b"{", b"{}", b"[]", b'{"keys": 1}', b'{"keys": [1]}', b" " * (2 << 20)]
)
async def test_a_key_set_that_cant_be_read_is_no_key_set(provider: Provider, said: bytes) -> None:
    judge, later = verifier(provider), RETRY_S + 1
    provider.said = said
    with pytest.raises(UpstreamError):
        await judge.verify(provider.token(), 0.0)
    provider.said = None
    await judge.verify(provider.token(), later)
    provider.said = said
    await judge.verify(provider.token(), 2 * later + REFRESH_S)


async def test_keys_are_followed_and_kept_while_the_provider_is_away(provider: Provider) -> None:
    judge, first, later = verifier(provider), provider.token(), RETRY_S + 1
    provider.broken = True
    with pytest.raises(UpstreamError, match="could not be fetched"):
        await judge.verify(first, 0.0)
    provider.broken = False
    with pytest.raises(UpstreamError):
        await judge.verify(first, 1.0)  # not asked again so soon
    await judge.verify(first, later)
    provider.keys["k2"] = ec.generate_private_key(ec.SECP256R1())
    await judge.verify(provider.token("k2"), 2 * later)
    provider.broken = True
    await judge.verify(provider.token("k2"), 2 * later + REFRESH_S)
    provider.broken = False
    del provider.keys["k1"]
    asked = provider.asked
    unknown = jwt.encode(
        {"sub": "x"}, jwt.Key.load(provider.keys["k2"], "ES256"), "ES256", headers={"kid": "k9"}
    )
    for _ in range(3):
        with pytest.raises(Unauthenticated, match="doesn't publish"):
            await judge.verify(unknown, 4 * later + REFRESH_S)
    assert provider.asked == asked + 1
    with pytest.raises(Unauthenticated, match="doesn't publish"):
        await judge.verify(first, 4 * later + REFRESH_S)  # withdrawn by its issuer
