# SPDX-License-Identifier: Apache-2.0
"""Parses the `url` of a WasmPlugin: an OCI image reference, an HTTP URL or a file."""

import re
from pathlib import PurePosixPath
from typing import NamedTuple

_AUTHORITY = r"(?:[A-Za-z0-9][A-Za-z0-9.-]{0,252}|\[[0-9a-fA-F:.]+\])(?::(?P<port>[0-9]{1,5}))?"
_HTTP = re.compile(rf"https?://{_AUTHORITY}(/[!-~]*)?")
_COMPONENT = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_IMAGE = re.compile(
    rf"(?P<repository>{_COMPONENT}(?:/{_COMPONENT})*)"
    r"(?::(?P<tag>[A-Za-z0-9_][A-Za-z0-9._-]{0,127}))?(?:@sha256:(?P<digest>[a-f0-9]{64}))?"
)
_DOCKER_HUB = "registry-1.docker.io"


class ImageReference(NamedTuple):
    """An image in an OCI registry. `sha256_hex` is hexadecimal, or '' if only the tag names the image."""

    registry: str
    repository: str
    tag: str
    sha256_hex: str


def parse_module_url(url: str) -> ImageReference | PurePosixPath | str:
    """Return the image, the file's path or the HTTP URL. Raises ValueError."""
    scheme, separator, rest = url.partition("://")
    if not separator or scheme == "oci":
        return _parse_image(rest if separator else url)
    if scheme == "file":
        if not rest.startswith("/") or "\0" in rest:
            raise ValueError("needs an absolute path, as in file:///opt/wasm/plugin.wasm")
        return PurePosixPath(rest)
    if scheme not in {"http", "https"}:
        raise ValueError("has an unsupported scheme; use oci://, https://, http:// or file://")
    if not _has_valid_port(_HTTP.fullmatch(url)):
        raise ValueError("is not a valid URL; use https://HOST[:PORT]/PATH, in ASCII and without credentials")
    return url


def _has_valid_port(match: re.Match[str] | None) -> bool:
    return match is not None and 0 < int(match["port"] or 443) < 1 << 16


def _parse_image(text: str) -> ImageReference:
    """Parse a reference as container runtimes do: without a registry, it names an image on Docker Hub."""
    registry, slash, name = text.partition("/")
    if not slash or not ("." in registry or ":" in registry or registry == "localhost"):
        registry, name = "docker.io", text
    match = _IMAGE.fullmatch(name)
    if match is None or not _has_valid_port(re.fullmatch(_AUTHORITY, registry)):
        raise ValueError("is not a valid image; use oci://REGISTRY/REPOSITORY[:TAG][@sha256:DIGEST]")
    repository = match["repository"]
    if registry in {"docker.io", "index.docker.io"}:
        registry = _DOCKER_HUB
        if "/" not in repository:
            repository = f"library/{repository}"
    return ImageReference(registry, repository, match["tag"] or "latest", match["digest"] or "")
