# SPDX-License-Identifier: Apache-2.0
"""`gtm up` keeps its token, however an editor has saved the file."""

import pytest

from gtm.standalone.state_dir import TOKEN, load_token


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_token_that_an_editor_has_saved_again_is_kept(tmp_path, encoding):
    token = load_token(tmp_path)
    (tmp_path / TOKEN).write_bytes(f"{token}\r\n".encode(encoding))
    assert load_token(tmp_path) == token
