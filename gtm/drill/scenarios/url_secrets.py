# SPDX-License-Identifier: Apache-2.0
"""Removes the parts of a URL that can hold a secret."""

import re

_REDACTED = "redacted"
"""Has no brackets, so that peers can still parse the URL."""
_URL = re.compile(
    r"://(?P<user>[^\s/?#]*@)?(?P<rest>(?:(?!://)[^\s?#])*)(?P<query>\?[^\s#]*)?(?P<fragment>#\S*)?(?<!\")"
)
"""A URL of any scheme. Its path ends where another URL begins, and a closing quote is not part of it."""
_PATH_PARAMETER = re.compile(r"(?<=;)[^;/]+")
_QUERY_PARAMETER = re.compile(r"[^&]+")
_DRILL_TITLE = re.compile(r"(?<=\bdrill-)[0-9]{8}-[-0-9a-f]+: .*", re.DOTALL)


def redact_urls(text: str) -> str:
    """Replace the credentials, path parameters, query values and fragment of each URL in a text."""
    return _URL.sub(_redact_url, text)


def redact_drill_title(text: str) -> str:
    """Redact the URLs that follow a drill's ID.

    A drill's recovery run has that ID and the title as its reason, which earlier releases did not redact.
    """
    return _DRILL_TITLE.sub(lambda title: redact_urls(title[0]), text)


def _redact_url(url: re.Match[str]) -> str:
    user = f"{_REDACTED}@" if url["user"] else ""
    rest = _PATH_PARAMETER.sub(_redact_parameter, url["rest"])
    query = f"?{_QUERY_PARAMETER.sub(_redact_parameter, url['query'][1:])}" if url["query"] else ""
    fragment = f"#{_REDACTED}" if url["fragment"] else ""
    return f"://{user}{rest}{query}{fragment}"


def _redact_parameter(parameter: re.Match[str]) -> str:
    """Keep a name only if a value follows it. Otherwise it may be the token itself, padded with `=`."""
    name, _, value = parameter[0].partition("=")
    is_name = (value[:1].isalnum() or value[:1] == "%") and ";" not in name
    return f"{name}={_REDACTED}" if is_name else _REDACTED
