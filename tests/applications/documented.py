# SPDX-License-Identifier: Apache-2.0
"""Reads the manual's list of differences from a direct call. The test allows no others."""

import re
from fnmatch import fnmatch
from pathlib import Path

_PAGE = Path(__file__).parents[2] / "docs/gateways/listeners.md"
_SECTION = _PAGE.read_text().partition("## Differences from a direct call")[2].partition("\n## ")[0]


def _rows(table):
    rows = (line.strip("| ").split(" | ") for line in table.splitlines()[2:])
    return {name: cells for name, *cells in rows}


_HEADERS, REJECTIONS, _CHANGES = map(_rows, re.findall(r"(?:^\|.*\n)+", _SECTION, re.MULTILINE))


def applies(rule, path, service=""):
    places = {
        "everywhere": True,
        "public": path.is_public,
        "policy": service == "guarded",
        "partner": path.is_partner,
        "gateway": bool(path.gateway),
    }
    where, _ = (REJECTIONS | _CHANGES)[rule]
    return any(places[place] for place in where.lower().split(", "))


def rejection_status(rule):
    _, result = REJECTIONS[rule]
    return 0 if result.startswith("No response") else int(result[:3])


def _is_set_by_gtm(message, name, value):
    patterns = re.findall("`(.+?)`", _HEADERS[message][0] + _HEADERS["Each hop"][0])
    return any(fnmatch(name, pattern) for pattern in patterns) and (name != "content-length" or value == "0")


def comparable(result, path, message="Response"):
    """Remove the documented headers from a result, and replace the path's host names."""
    if isinstance(result, list):
        return [comparable(item, path) for item in result]
    if not isinstance(result, dict):
        return result
    result = dict(result)
    if "request" in result:
        result["request"] = comparable(result["request"], path, "Request")
    headers = []
    for name, value in result.get("headers", ()):
        if not _is_set_by_gtm(message, name, value):
            headers.append((name, _without_domain(value, path)))
    # Only headers with the same name have an order (RFC 9110, 5.3).
    return result | {"headers": sorted(headers, key=lambda header: header[0])}


def _without_domain(value, path):
    for service in ("django", "echo", "guarded"):
        host = f"{service}.{path.namespace}.global" if applies("Host", path) else path.authority(service)
        value = value.replace(host, service)
    return value
