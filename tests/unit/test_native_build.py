# SPDX-License-Identifier: Apache-2.0
"""Building compiled parts: once, beside their sources, and said plainly where it can't be."""

from pathlib import Path

import pytest

from gtm.native.build import DNS_LOOP, NotBuilt, find_compiler


@pytest.fixture
def compiler() -> str:
    try:
        return find_compiler()
    except NotBuilt as reason:
        pytest.skip(str(reason))


def test_it_is_built_once(compiler: str) -> None:
    library = DNS_LOOP
    assert compiler
    library.build()
    assert library.path().exists()
    assert library.build() is False
    assert library.path().parent == library.sources()[0].parent


def test_what_the_compiler_says_is_told(compiler: str, tmp_path: Path) -> None:
    assert compiler
    broken = tmp_path / "broken.c"
    broken.write_text("int main(void) { return nothing; }\n")
    with pytest.raises(NotBuilt, match=r"(?s)the C compiler failed: .*nothing"):
        DNS_LOOP.compile(tmp_path / "out", [broken], ("-std=gnu11",))
