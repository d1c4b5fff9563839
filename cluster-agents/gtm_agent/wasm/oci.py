# SPDX-License-Identifier: Apache-2.0
"""Pulls a module from a public OCI registry (OCI Distribution Specification, "Pull").

The image is either an artifact with a Wasm layer, or a container image with `plugin.wasm` in its last layer.
"""

import asyncio
import gzip
import hashlib
import io
import re
import tarfile
import zlib
from pathlib import PurePosixPath
from typing import Annotated

import msgspec
from yarl import URL

from gtm.model.syntax.module_url import ImageReference
from gtm_agent.wasm.http import Downloader, FetchError, Unauthorized

_MANIFEST_TYPES = (
    "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, "
    "application/vnd.docker.distribution.manifest.v2+json, "
    "application/vnd.docker.distribution.manifest.list.v2+json"
)
_WASM_LAYERS = frozenset({"application/vnd.module.wasm.content.layer.v1+wasm", "application/wasm"})
_MAX_METADATA_BYTES = 1 << 20
"""The limit for a manifest, a token response, and the parts of a layer other than the module."""
_JSON_ERRORS = (msgspec.MsgspecError, ValueError, RecursionError)
_TAR_ERRORS = (
    tarfile.TarError,
    OSError,
    EOFError,
    ValueError,
    OverflowError,
    IndexError,
    RecursionError,
    zlib.error,
)


class _OciDescriptor(msgspec.Struct, rename="camel"):
    digest: Annotated[str, msgspec.Meta(pattern=r"^sha256:[a-f0-9]{64}\Z")]
    media_type: str = ""
    platform: dict[str, object] = {}


class _OciManifest(msgspec.Struct):
    """An image manifest, or an index of `manifests`."""

    layers: list[_OciDescriptor] = []
    manifests: list[_OciDescriptor] = []


class _RegistryToken(msgspec.Struct):
    token: str = ""
    access_token: str = ""


def verify_digest(content: bytes, expected_sha256: str, content_name: str) -> None:
    """Raise FetchError unless `content` has the hexadecimal SHA-256 digest `expected_sha256`."""
    if (actual := hashlib.sha256(content).hexdigest()) != expected_sha256:
        raise FetchError(f"the sha256 of the {content_name} is {actual}, not {expected_sha256}")


async def pull_module(downloader: Downloader, image: ImageReference, max_bytes: int) -> bytes:
    """Return the image's module, which has at most `max_bytes` bytes. Raises FetchError."""
    repository = _Repository(downloader, image)
    manifest = await repository.manifest(f"sha256:{image.sha256_hex}" if image.sha256_hex else image.tag)
    # Modules run on any platform. Docker lists its build attestations under the platform `unknown`.
    if images := [entry for entry in manifest.manifests if entry.platform.get("os") != "unknown"]:
        manifest = await repository.manifest(images[0].digest)
    if not manifest.layers:
        raise FetchError("the image has no layers")
    layer = next(
        (descriptor for descriptor in manifest.layers if descriptor.media_type in _WASM_LAYERS),
        manifest.layers[-1],
    )
    content = await repository.get("blobs", layer.digest, max_bytes)
    return (
        content
        if layer.media_type in _WASM_LAYERS
        else await asyncio.to_thread(_extract_module, content, max_bytes)
    )


class _Repository:
    """Reads one repository, with an anonymous bearer token if the registry asks for one."""

    def __init__(self, downloader: Downloader, image: ImageReference) -> None:
        self._http = downloader
        self._image = image
        self._token = ""

    async def manifest(self, tag_or_digest: str) -> _OciManifest:
        body = await self.get("manifests", tag_or_digest, _MAX_METADATA_BYTES)
        try:
            return msgspec.json.decode(body, type=_OciManifest)
        except _JSON_ERRORS as error:
            raise FetchError(f"{self._image.registry} sent an invalid manifest: {error}") from None

    async def get(self, api_collection: str, tag_or_digest: str, max_bytes: int) -> bytes:
        """Return a manifest or a blob. It is verified if `tag_or_digest` is a digest."""
        url = f"https://{self._image.registry}/v2/{self._image.repository}/{api_collection}/{tag_or_digest}"
        accept = _MANIFEST_TYPES if api_collection == "manifests" else "*/*"
        try:
            content = await self._http.get(url, max_bytes, accept_header=accept, bearer_token=self._token)
        except Unauthorized as error:
            self._token = await self._request_token(error)
            content = await self._http.get(url, max_bytes, accept_header=accept, bearer_token=self._token)
        if tag_or_digest.startswith("sha256:"):
            content_name = "image" if api_collection == "manifests" else "image layer"
            await asyncio.to_thread(
                verify_digest, content, tag_or_digest.removeprefix("sha256:"), content_name
            )
        return content

    async def _request_token(self, error: Unauthorized) -> str:
        fields = dict(re.findall(r'(\w+)="([^"]*)"', error.challenge))
        if not (
            error.challenge.lower().startswith("bearer ") and fields.get("realm", "").startswith("https:")
        ):
            raise error
        query = {"service": fields.get("service", ""), "scope": f"repository:{self._image.repository}:pull"}
        try:
            body = await self._http.get(str(URL(fields["realm"]).update_query(query)), _MAX_METADATA_BYTES)
            response = msgspec.json.decode(body, type=_RegistryToken)
        except _JSON_ERRORS:
            raise FetchError(f"{self._image.registry} sent an invalid token or token URL") from None
        return response.token or response.access_token


def _extract_module(layer_tar: bytes, max_bytes: int) -> bytes:
    """Return `plugin.wasm` from a tar layer, which may be compressed with gzip."""
    too_large = FetchError(f"the unpacked image layer is larger than the limit of {max_bytes} bytes")
    try:
        if layer_tar.startswith(b"\x1f\x8b"):
            with gzip.open(io.BytesIO(layer_tar)) as unpacked:
                layer_tar = unpacked.read(max_bytes + _MAX_METADATA_BYTES + 1)
        if len(layer_tar) > max_bytes + _MAX_METADATA_BYTES:
            raise too_large
        with tarfile.open(fileobj=io.BytesIO(layer_tar), mode="r:") as archive:
            for member in archive:
                if member.size < 0 or archive.offset <= member.offset:  # tarfile would loop forever
                    raise tarfile.ReadError("a member has a negative size")
                if member.isfile() and PurePosixPath(member.name).name == "plugin.wasm":
                    if member.size > max_bytes:
                        raise too_large
                    return layer_tar[member.offset_data : member.offset_data + member.size]
    except _TAR_ERRORS:
        raise FetchError("the image's last layer is not a tar or tar.gz archive") from None
    raise FetchError("the image's last layer has no plugin.wasm")
