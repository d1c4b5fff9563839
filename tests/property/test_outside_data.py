# SPDX-License-Identifier: Apache-2.0
"""The parsers of CSV files and OCI images raise only their own errors, whatever they read."""

import asyncio
import gzip
import hashlib
import io
import json
import math
import tarfile
from contextlib import suppress
from zoneinfo import ZoneInfo

from hypothesis import example, given
from hypothesis import strategies as st

from gtm.forecast.csv_samples import read_samples
from gtm.model.errors import ConfigError
from gtm.model.report import MAX_REQUEST_RATE
from gtm.model.syntax.module_url import parse_module_url
from gtm_agent.wasm.http import FetchError, Unauthorized
from gtm_agent.wasm.oci import pull_module

FRAGMENTS = [b"\xff", b"\0", b'"', b"\\ud800", b"-", b"9" * 5000, b"[" * 5000, b"\r", "٣²".encode()]


@st.composite
def damaged(draw, originals):
    """Valid content with a few edits, which reaches deeper into a parser than random bytes do."""
    content = draw(originals)
    for _ in range(draw(st.integers(0, 3))):
        start = draw(st.integers(0, len(content)))
        inserted = draw(st.sampled_from(FRAGMENTS) | st.binary(max_size=4))
        content = content[:start] + inserted + content[start + draw(st.integers(0, 4)) :]
    return content


TIMES = ["1772366400", "1772366400000", "2026-03-01T12:00:00Z", "13/3/26 1:05 PM", "0001-01-01", "31.12.9999"]
RATES = [
    "250",
    "1,5",
    "1.234,5",
    "1 000",
    "1e999",
    "nan",
    "",
    "-",
    "-1",
    "1e",
    ".e1",
    "e5",
    "٣",
    ".٣",
    "5 rps",
]
cells = st.sampled_from([*TIMES, *RATES, "value", "#"]) | st.text("019.,:-+/eE '\"٣", max_size=12)
rows = st.tuples(st.sampled_from(TIMES), st.sampled_from(RATES)) | st.lists(cells, max_size=4)
csv_files = st.builds(
    lambda table, delimiter, encoding: "\n".join(map(delimiter.join, table)).encode(encoding),
    st.lists(rows, max_size=6),
    st.sampled_from(",;\t| "),
    st.sampled_from(["utf-8", "utf-8-sig", "utf-16"]),
)


@given(damaged(csv_files), st.sampled_from(["", "value"]), st.sampled_from(["UTC", "Asia/Tokyo"]))
@example("1772366400,٣".encode(), "", "UTC")
def test_a_csv_file_gives_samples_or_a_config_error(data, column, zone):
    with suppress(ConfigError):
        for at_s, rate in read_samples(data, rate_column_title=column, default_timezone=ZoneInfo(zone)):
            assert math.isfinite(at_s)
            assert 0 <= rate <= MAX_REQUEST_RATE


def test_digits_of_other_scripts_keep_their_value():
    assert read_samples("1772366400,1\u06625\uff10".encode()) == [(1772366400, 1250)]


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


class Registry:
    """Responds from memory, in the place of the HTTP client."""

    def __init__(self, manifest, layer=b"", challenge="", token=b"{}"):
        self.manifest, self.layer, self.challenge, self.token = manifest, layer, challenge, token

    async def get(self, address, _limit, *, accept_header="", bearer_token=""):
        if not accept_header:
            return self.token
        if self.challenge and not bearer_token:
            raise Unauthorized("registry.test", self.challenge)
        return self.manifest if "/manifests/" in address else self.layer

    def pull(self):
        with suppress(FetchError):
            return asyncio.run(pull_module(self, parse_module_url("oci://registry.test/a/b:v1"), 10_000))


def manifest_of(layer, media_type="application/wasm", **fields):
    return json.dumps({"layers": [{"digest": digest(layer), "mediaType": media_type}], **fields}).encode()


def archive(pax_headers=None, kind=tarfile.REGTYPE):
    packed, member = io.BytesIO(), tarfile.TarInfo("plugin.wasm")
    member.size, member.type, member.pax_headers = 4, kind, pax_headers or {}
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.addfile(member, io.BytesIO(b"\0asm"))
    return packed.getvalue()[:2048]


def header(kind, size=0, *, extended=False):
    member = tarfile.TarInfo("other")
    member.type, member.size = kind, size
    block = bytearray(member.tobuf(tarfile.GNU_FORMAT))
    block[482], block[148:156] = extended, b" " * 8
    block[148:155] = b"%06o\0" % sum(block)
    return bytes(block)


json_values = st.recursive(
    st.none() | st.integers() | st.floats() | st.text(max_size=5) | st.just(digest(b"")),
    lambda inner: (
        st.lists(inner, max_size=2)
        | st.dictionaries(st.sampled_from(["layers", "manifests", "digest", "platform", "os"]), inner)
    ),
    max_leaves=6,
)
INDEX = manifest_of(b"", manifests=[{"digest": digest(b""), "platform": {"os": "linux"}}])
manifests = st.sampled_from([manifest_of(b""), INDEX]) | json_values.map(
    lambda value: json.dumps(value).encode()
)
pax_headers = st.dictionaries(
    st.sampled_from(["size", "path", "mtime", "hdrcharset", "GNU.sparse.map", "GNU.sparse.size"]),
    st.sampled_from(["", "x", "-1", "-512", "-1536", "0,4", "1e999", "9" * 30, "plugin.wasm"]),
    max_size=3,
)
kinds = st.sampled_from([b"0", b"S", b"L", b"K", b"x", b"g", b"5"])
headers = st.builds(header, kinds, st.sampled_from([0, 1, -1, -512, 1 << 80]), extended=st.booleans())
archives = st.builds(archive, pax_headers, kinds) | st.lists(headers, max_size=4).map(b"".join)


def test_an_undamaged_image_is_pulled():
    layer = gzip.compress(archive())
    assert Registry(manifest_of(layer, "tar+gzip"), layer).pull() == b"\0asm"


@given(damaged(manifests))
@example(manifest_of(b"").replace(b"wasm", b"\xff"))
@example(b'{"annotations":' + b"[" * 100_000)
def test_a_manifest_gives_a_module_or_a_fetch_error(manifest):
    Registry(manifest).pull()


@given(
    damaged(st.just(b'Bearer realm="https://auth.test:443/t?a=b",service="r"')),
    damaged(st.just(b'{"token":"t"}')),
)
@example(b'Bearer realm="https://auth.test"', b'{"extra":' + b"[" * 100_000)
def test_a_token_exchange_gives_a_module_or_a_fetch_error(challenge, token):
    Registry(manifest_of(b""), challenge=challenge.decode(errors="surrogateescape"), token=token).pull()


@given(damaged(archives) | damaged(archives.map(gzip.compress)))
@example(header(b"0") + header(b"0", -512))
@example(header(b"L") * 2000)
@example(header(b"L", 1 << 80))
@example(header(b"S", extended=True))
def test_a_layer_gives_a_module_or_a_fetch_error(layer):
    Registry(manifest_of(layer, "tar+gzip"), layer).pull()
