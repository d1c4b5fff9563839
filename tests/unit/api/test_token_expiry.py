# SPDX-License-Identifier: Apache-2.0
"""A token expires at an exact time, or at the end of a stored date."""

from datetime import UTC, datetime, timedelta

import pytest

from gtm.api.auth.tokens import AccessFileWatcher, new_token
from gtm.model.errors import ConfigError
from tests.support.command import Command

SECOND = timedelta(seconds=1)
TOKEN, DIGEST = new_token()


def access_file(directory, expires):
    path = directory / "access.yaml"
    path.write_text(f'tokens: {{ci: {{role: viewer, sha256: "{DIGEST}", expires: {expires}}}}}')
    return AccessFileWatcher(path)


async def test_a_ten_minute_token_lasts_ten_minutes(tmp_path):
    lifetime, started = timedelta(minutes=10), datetime.now(UTC)
    flags = ("--role=viewer", "--for=10m", f"--out={tmp_path / 'token'}")
    entry = (await Command(tmp_path)("token", "new", "ci", *flags)).out
    (tmp_path / "access.yaml").write_text(f"tokens:\n{entry}")
    access = AccessFileWatcher(tmp_path / "access.yaml")
    token = (tmp_path / "token").read_text().strip()
    assert access.by_token(token, started + lifetime - SECOND)
    assert not access.by_token(token, datetime.now(UTC) + lifetime)


@pytest.mark.parametrize("expires", ["2027-03-17", "2027-03-18T00:00:00Z", "2027-03-18T02:00:00+02:00"])
def test_dates_and_times_in_the_access_file(tmp_path, expires):
    access, midnight = access_file(tmp_path, expires), datetime(2027, 3, 18, tzinfo=UTC)
    assert access.by_token(TOKEN, midnight - SECOND)
    assert not access.by_token(TOKEN, midnight + SECOND)
    assert access.by_token(TOKEN, (midnight - SECOND).date())
    assert not access.by_token(TOKEN, midnight.date())


@pytest.mark.parametrize("expires", ["2027-03-17T09:30:00", "tomorrow", "[]"])
def test_an_ambiguous_expiry_is_rejected(tmp_path, expires):
    with pytest.raises(ConfigError, match="a time with its zone"):
        access_file(tmp_path, expires)
