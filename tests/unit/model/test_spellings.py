# SPDX-License-Identifier: Apache-2.0
"""A user's expression, widened for every spelling, keeps its own matches and gains no unrelated path."""

from itertools import product

import pytest

from gtm.model.spellings import headers, paths
from gtm.model.syntax.re2 import MAX_PROGRAM_SIZE, estimate_program_size, matches_whole
from gtm.model.traffic import HeaderOrQueryMatch, TextMatch

EXPRESSIONS = (
    *(r"^/a$", r"/a(/|$).*", r"(?i)/A+b?", r"/[^/]+/b", r"/(?P<n>a|1){2,}", r"/\d\b.*", r"/[[:alpha:]]\.b"),
    *(r"/\x61\pN", r".*\.b", r".*[A-Z].*", r"/[]a]{1,2}|/1\z", r"/(?s:.)a*?"),
)


@pytest.mark.parametrize("regex", EXPRESSIONS)
def test_a_plain_path_matches_as_before_and_so_do_its_spellings(regex):
    wide = paths.regex_in_any_reading(regex)
    for letters in (each for size in range(1, 5) for each in product("ab1./", repeat=size)):
        path = "/" + "".join(letters)
        if "//" in path or path.endswith("/"):
            continue
        is_match = matches_whole(regex, path)
        assert matches_whole(wide, f"{path}?a.b") == is_match, path
        escaped = "".join(each if each == "/" else f"%{ord(each):02X}" for each in path)
        for spelled in (path.upper(), escaped, path.replace("/", "/;x//"), f"{path};x/") if is_match else ():
            assert matches_whole(wide, spelled), spelled


@pytest.mark.parametrize("piece", ["/", "/é", "\U0001f600", "k"])
@pytest.mark.parametrize("length", [200, 4000])
def test_a_long_path_fits_the_program_size(piece, length):
    path = "/" + piece * (length // len(piece) - 1)
    regex = headers.path_in_any_reading(TextMatch("prefix", path))
    assert estimate_program_size(regex) < MAX_PROGRAM_SIZE
    assert matches_whole(regex, f"/;x{path}")


def test_many_headers_make_a_bounded_number_of_alternatives():
    conditions = [HeaderOrQueryMatch(f"x-a-b-c-{number}", TextMatch("present")) for number in range(12)]
    alternatives = headers.in_any_reading(conditions)
    assert len(alternatives) <= 256
    assert tuple(conditions) in alternatives
