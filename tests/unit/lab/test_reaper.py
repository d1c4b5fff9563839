# SPDX-License-Identifier: Apache-2.0
"""A lab whose owner and guard are both gone can still be ended, and nothing else is."""

import os
import subprocess
from pathlib import Path

from gtm.lab.process import LAB_ID_VARIABLE
from gtm.lab.reaper import clean_up_leftovers, data_dir

TOKEN = "0123456789abcdef"


def test_what_a_dead_lab_left_is_ended_by_its_mark(tmp_path: Path) -> None:
    folder, data = tmp_path / "lab", data_dir(TOKEN)
    for each in (folder, data):
        each.mkdir()
    (folder / "mark").write_text(TOKEN)
    left = subprocess.Popen(["sleep", "60"], env={**os.environ, LAB_ID_VARIABLE: TOKEN})
    assert clean_up_leftovers(folder)
    assert left.wait(45) < 0
    assert not folder.exists()
    assert not data.exists()


def test_a_folder_of_something_else_is_left_alone(tmp_path: Path) -> None:
    assert not clean_up_leftovers(tmp_path / "nowhere")
    (tmp_path / "mark").write_text("../../etc")
    assert not clean_up_leftovers(tmp_path)
    assert (tmp_path / "mark").exists()
