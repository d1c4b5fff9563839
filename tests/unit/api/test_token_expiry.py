# SPDX-License-Identifier: Apache-2.0
"""A token expires at an exact time, or at the end of a stored date."""

from datetime import UTC, date, datetime, timedelta

import pytest
import yaml

from gtm.api.auth.tokens import AccessFileWatcher, new_token
from gtm.model.errors import ConfigError
from tests.support.command import Command

SECOND = timedelta(seconds=1)
TOKEN, DIGEST = new_token()


def access_file(directory, expires, digest=DIGEST):
    path = directory / "access.yaml"
    path.write_text(f'tokens: {{ci: {{role: viewer, sha256: "{digest}", expires: {expires}}}}}')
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
    assert type(yaml.safe_load(entry)["ci"]["expires"]) is date, "0.3.0 reads only dates"
    assert not access.by_token(token.rpartition("_")[0], started)


def test_an_edited_date_replaces_the_tokens_own_expiry(tmp_path):
    token, digest = new_token(datetime(2027, 3, 17, 9, tzinfo=UTC))
    assert access_file(tmp_path, "2027-03-18", digest).by_token(token, date(2027, 3, 18))
    assert not access_file(tmp_path, "2027-03-16", digest).by_token(token, datetime(2027, 3, 17, tzinfo=UTC))


@pytest.mark.parametrize("lifetime", ["0s", "10ms"])
async def test_a_token_without_a_lifetime_is_rejected(tmp_path, lifetime):
    flags = ("--role=viewer", f"--for={lifetime}", f"--out={tmp_path / 'token'}")
    result = await Command(tmp_path)("token", "new", "ci", *flags)
    assert "--for: must be at least 1s" in result.err
    assert not (tmp_path / "token").exists()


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
