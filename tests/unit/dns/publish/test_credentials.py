# SPDX-License-Identifier: Apache-2.0
"""Credential files as editors save them."""

from functools import partial

import pytest

from gtm.dns.publish.credentials import parse_aws_keys, parse_provider_token, read_credentials
from gtm.model.errors import ConfigError

PROFILE = "[default]\naws_access_key_id = KEY\naws_secret_access_key = hunter2/+\n"
parse_default = partial(parse_aws_keys, profile="default")


def read(directory, content, parse, mode=0o600):
    path = directory / "credentials"
    path.write_bytes(content)
    path.chmod(mode)
    return read_credentials(str(path), parse)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", " \n\n"])
def test_the_encoding_and_line_endings_do_not_matter(tmp_path, encoding, newline):
    profile = PROFILE.replace("\n", newline).encode(encoding)
    assert read(tmp_path, profile, parse_default) == ("KEY", "hunter2/+", None)
    assert read(tmp_path, f"hunter2{newline}".encode(encoding), parse_provider_token) == "hunter2"


def test_a_named_profile_may_have_quotes_comments_indentation_and_a_session_token():
    text = f'{PROFILE}[dns]\naws_access_key_id="K" # new\n  aws_secret_access_key=S\naws_session_token=T=='
    assert parse_aws_keys(text, "dns") == ("K", "S", "T==")


@pytest.mark.parametrize(
    ("text", "parse", "message"),
    [
        ("hunter2", parse_default, r"must have the line \[default\]"),
        (PROFILE.replace("default", "dns"), parse_default, r"has no profile \[default\]"),
        ("[default]\ncredential_process = echo hunter2", parse_default, "needs aws_access_key_id"),
        (PROFILE.replace("KEY", "hunter2 KEY"), parse_default, "aws_access_key_id contains a character"),
        ("CLOUDFLARE_API_TOKEN=hunter2", parse_provider_token, "only the API token"),
        ("", parse_provider_token, "only the API token"),
    ],
)
def test_an_error_names_the_cause_but_not_the_secret(tmp_path, text, parse, message):
    with pytest.raises(ConfigError, match=message) as raised:
        read(tmp_path, text.encode(), parse)
    assert "hunter2" not in str(raised.value).removeprefix(str(tmp_path))


def test_a_file_that_others_can_read_is_rejected(tmp_path):
    with pytest.raises(ConfigError, match="chmod 0600"):
        read(tmp_path, b"hunter2", parse_provider_token, 0o644)
