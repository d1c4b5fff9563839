# SPDX-License-Identifier: Apache-2.0
"""Files as editors save them and as people type them."""

import pytest
from pydantic import BaseModel

from gtm.cli.manifests import read_file
from gtm.model.document.target import ServiceTargetPart
from gtm.settings.load import load_settings
from gtm.settings.yaml_parser import parse_yaml_or_json


class Settings(BaseModel):
    name: str


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_settings_and_manifests_may_have_a_byte_order_mark(tmp_path, encoding):
    path = tmp_path / "fleet.yaml"
    path.write_bytes("\ufeffname: zürich\r\n".encode(encoding))
    assert load_settings(Settings, path, {}).name == "zürich"
    assert read_file(path) == "name: zürich\n"


@pytest.mark.parametrize(
    ("space", "name"), [("\t", "a tab"), ("\xa0", "a non-breaking space"), ("\u3000", "U+3000")]
)
@pytest.mark.parametrize(
    ("text", "line"),
    [("a:\n__b: 1\n", 2), ("a:\n  b: 1\n _c: 2\n", 3), ("a:\n__- b\nc: 1\n", 2), ("a: 1\n---\na:\n_b:\n", 4)],
)
def test_an_error_names_the_character_in_the_indentation(text, line, space, name):
    _, (error,) = parse_yaml_or_json(text.replace("_", space))
    assert name in error.reason
    assert error.line == line


@pytest.mark.parametrize(("text", "line"), [("a:\xa01\nb: 2\n", 1), ("a: 1\nb:\xa02\nc: 3\n", 2)])
def test_an_error_names_a_non_breaking_space_after_a_key(text, line):
    _, (error,) = parse_yaml_or_json(text)
    assert ("non-breaking space" in error.reason, error.line) == (True, line)


def test_text_may_contain_any_space():
    (document,), errors = parse_yaml_or_json('a: |\n  x\n  \ty\n  \xa0z\nb: "\xa0"\nc: x\xa0y\n')
    assert (document.value, errors) == ({"a": "x\n\ty\n\xa0z\n", "b": "\xa0", "c": "x\xa0y"}, [])


def test_a_weight_may_be_quoted():
    assert ServiceTargetPart(cluster="fra", address="192.0.2.1", weight="3").weight == 3
