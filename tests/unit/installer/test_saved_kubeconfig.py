# SPDX-License-Identifier: Apache-2.0
"""The saved fleet must work in a shell without KUBECONFIG."""

import os

import pytest
import yaml

from gtm.installer.fleet_file import FleetFile
from gtm.installer.saved_fleet import load_saved_fleet, save_fleet

FLEET = FleetFile(
    domain="gtm.test", clusters=[{"name": name, "region": name, "context": name} for name in ("eu", "us")]
)


def kubeconfig(name, user=None):
    return {
        "contexts": [{"name": name, "context": {"cluster": name, "user": user or name}}],
        "clusters": [{"name": name}],
        "users": [{"name": user or name}],
    }


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"a": kubeconfig("eu"), "empty": None, "b": kubeconfig("us")}, ["a", "b"]),
        ({"a": kubeconfig("eu"), "b": kubeconfig("eu"), "c": {"contexts": None}}, ["a", None]),
        # kubectl takes the first user with a name, so b alone would use other credentials.
        ({"a": kubeconfig("eu", "admin"), "b": kubeconfig("us", "admin")}, ["a", None]),
    ],
)
def test_each_cluster_gets_its_file_from_a_list(tmp_path, files, expected, monkeypatch):
    for name, content in files.items():
        (tmp_path / name).write_text(yaml.safe_dump(content))
    kubeconfig_list = os.pathsep.join(["", "missing", *files])
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", kubeconfig_list)
    save_fleet(FLEET)
    saved = [cluster.kubeconfig for cluster in load_saved_fleet().clusters]
    assert saved == [name and tmp_path / name for name in expected]
