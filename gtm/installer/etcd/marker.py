# SPDX-License-Identifier: Apache-2.0
"""Keeps a member's regular pod from starting etcd, with a marker in its data directory.

etcd 3.4 to 3.7 exit before they open any data if the directory has a file named `proxy`. That needs no shell
and no change to the StatefulSet, so it works with every release's chart and under a GitOps controller.
This source runs with `python -c` in the image of any release, so it may import only `sync_to_disk` from gtm.
"""

import signal
import sys
from pathlib import Path

from gtm.runtime.files.atomic import sync_to_disk

_MARKER = "proxy"
_EXPLANATION = "gtm has stopped this member. To start it, finish `gtm takeover` or `gtm rejoin`.\n"
_POD_LIFETIME_S = 1800


def unmarked_dir(data_dir: Path) -> Path:
    """Return a data directory with the same data and no marker, for the one-off etcd pods."""
    return data_dir / "recovery"


def _place(data_dir: Path) -> None:
    """An empty marker is provisional, because the member may still run."""
    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    (data_dir / _MARKER).touch()


def _confirm(data_dir: Path) -> None:
    with (data_dir / _MARKER).open("r+", encoding="utf-8") as marker:
        marker.write(_EXPLANATION)
    sync_to_disk(data_dir / _MARKER)
    sync_to_disk(data_dir)


def _remove(data_dir: Path) -> None:
    if (data_dir / _MARKER).exists():
        (data_dir / _MARKER).unlink()
        sync_to_disk(data_dir)


def _link(data_dir: Path) -> None:
    for directory in (data_dir / "member", unmarked_dir(data_dir)):
        directory.mkdir(mode=0o700, exist_ok=True)
    link = unmarked_dir(data_dir) / "member"
    if not link.is_symlink():
        link.symlink_to("../member")


def _idle(data_dir: Path) -> None:
    """Remove a provisional marker at the end. It would fail the next restart of a member that still runs."""
    for number in (signal.SIGTERM, signal.SIGALRM):
        signal.signal(number, lambda *_: None)
    signal.alarm(_POD_LIFETIME_S)
    signal.pause()
    marker = data_dir / _MARKER
    if marker.exists() and not marker.stat().st_size:
        _remove(data_dir)


def _main(action: str, directory: str) -> None:
    actions = {"place": _place, "confirm": _confirm, "remove": _remove, "link": _link, "idle": _idle}
    try:
        actions[action](Path(directory))
    except OSError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    _main(*sys.argv[1:])
