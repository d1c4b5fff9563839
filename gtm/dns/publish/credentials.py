# SPDX-License-Identifier: Apache-2.0
"""Reads the credential files of hosted DNS providers. Errors never quote a file's content."""

import configparser
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from gtm.identity.key_files import require_private
from gtm.model.errors import ConfigError
from gtm.monitor.checks.secret_files import read_secret

_MAX_BYTES = 64 * 1024
_API_TOKEN = re.compile(r"[\w.-]+", re.A)
_AWS_KEY = re.compile(r"[\w.+/=-]+", re.A)


class AwsKeys(NamedTuple):
    """The field names are the keys in the file."""

    aws_access_key_id: str
    aws_secret_access_key: str
    aws_session_token: str | None


def read_credentials[T](path: str, parse: Callable[[str], T]) -> T:
    """Parse a file that only its owner can read. Raises ConfigError."""
    require_private(Path(path), 0o600)
    try:
        return parse(read_secret(Path(os.path.realpath(path)), _MAX_BYTES))
    except OSError as error:
        raise ConfigError([f"{path}: {error.strerror}"]) from None
    except ValueError as error:
        raise ConfigError([f"{path}: {error}"]) from None


def parse_provider_token(text: str) -> str:
    """Raises ValueError unless the text is one token."""
    if not _API_TOKEN.fullmatch(text):
        raise ValueError("must contain only the API token, on one line")
    return text


def parse_aws_keys(text: str, profile: str) -> AwsKeys:
    """Return a profile's keys from text in the format of `~/.aws/credentials`. Raises ValueError.

    botocore's own reader rejects a byte order mark, and would run the file's `credential_process`.
    """
    parser = configparser.RawConfigParser(inline_comment_prefixes=("#", ";"))
    try:
        parser.read_file(line.strip() for line in text.splitlines())
    except configparser.Error:
        raise ValueError(f"must have the line [{profile}], and then each `key = value` once") from None
    if not parser.has_section(profile):
        raise ValueError(f"has no profile [{profile}]; add it, or set profile")
    key_id, secret, token = (parser[profile].get(name, "").strip("\"'") for name in AwsKeys._fields)
    if not (key_id and secret):
        raise ValueError(f"profile [{profile}] needs aws_access_key_id and aws_secret_access_key")
    for name, value in zip(AwsKeys._fields, (key_id, secret, token), strict=True):
        if value and not _AWS_KEY.fullmatch(value):
            raise ValueError(f"{name} contains a character that AWS keys do not have")
    return AwsKeys(key_id, secret, token or None)
