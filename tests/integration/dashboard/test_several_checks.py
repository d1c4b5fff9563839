# SPDX-License-Identifier: Apache-2.0
"""The health checks page shows each of a service's `healthChecks`."""

import pytest

from gtm.model.vote import AddressVote, CheckVotes, TargetVotes
from gtm.store import codec, keys
from gtm.store.protocol import Put
from tests.support.browser import CHROMIUM
from tests.support.targets import FRA1, service

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="no Chromium; `.ci/setup browser` installs it"),
]


async def test_each_check_shows_its_result(screen):
    resource = service(
        {"order": ["fra"]},
        name="portal",
        targets=[{"cluster": "fra", "address": FRA1, "checks": {"db": {"address": "10.0.0.5"}}}],
        healthCheck=None,
        healthChecks=[{"name": name} for name in ("web", "db", "admin")],
        minimumChecks=2,
    )
    checks = {
        "web": CheckVotes(results={FRA1: AddressVote(True)}),
        "db": CheckVotes(results={"10.0.0.5": AddressVote(False, "HTTP 503")}, checked_at="10.0.0.5"),
        "admin": CheckVotes(errors={FRA1: "no secret file"}),
    }
    vote = TargetVotes(checks={resource.spec.targets[0].key: checks})
    records = {keys.document(resource.key): resource, keys.target_votes("eu", resource.service): vote}
    await screen.store.commit([], [Put(key, codec.encode(value)) for key, value in records.items()])
    await screen.show("checks")
    for text in (
        "2 of 3 checks must pass",
        "Check web",
        "Check db at 10.0.0.5",
        "fails, HTTP 503",
        "eu: cannot run it, no secret file",
    ):
        await screen.browser.until_text(text)
