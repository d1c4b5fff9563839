# SPDX-License-Identifier: Apache-2.0
"""A server without an identity provider says why it rejects a token, and names no setting."""

import pytest
from aiohttp.test_utils import make_mocked_request

from gtm.api.auth.middleware import Authenticator
from gtm.api.http.responses import Unauthenticated


@pytest.mark.parametrize(
    ("token", "cause"),
    [
        ("abc", "the token does not start with gtm_; copy the whole token"),
        ("a.b.c", "this server accepts no tokens from an identity provider"),
    ],
)
async def test_a_token_without_the_prefix_gets_its_cause(token, cause):
    request = make_mocked_request("GET", "/api/v1/session", {"Authorization": f"Bearer {token}"})
    with pytest.raises(Unauthenticated, match=cause):
        await Authenticator("test").admit(request, None)
