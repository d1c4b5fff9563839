# SPDX-License-Identifier: Apache-2.0
"""A takeover with this release's CLI runs its commands in pods that still have the previous image."""

from gtm.installer.etcd.pods import _python_command
from tests.upgrade.release import PREVIOUS, old_release


async def test_the_marker_and_data_commands_run_on_the_previous_release(tmp_path):
    old, data = old_release(PREVIOUS), tmp_path / "data"
    _, *marker = _python_command("gtm.installer.etcd", "marker.py")
    await old.python(*marker, "place", data)
    assert (data / "proxy").exists()

    (data / "member").mkdir()
    _, *tool = _python_command("gtm.takeover", "data_dir.py")
    await old.python(*tool, "set-aside", data, "lost")
    assert not (data / "member").exists()
