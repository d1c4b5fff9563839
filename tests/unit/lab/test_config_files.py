# SPDX-License-Identifier: Apache-2.0
"""The settings files of the lab."""

from itertools import count
from pathlib import Path

import yaml

from gtm.lab.setup.config_files import LabPaths, write_lab
from gtm.lab.topology import make_topology
from gtm_agent.wasm_settings import WasmSettings


def test_every_agent_reads_wasm_modules_from_the_labs_directory(tmp_path: Path) -> None:
    """The lab has no command that restarts an agent, so the example WasmPlugin needs this from the start."""
    ports = count(10001)
    topology, folder = make_topology(lambda _address: next(ports)), LabPaths(tmp_path, tmp_path / "data")
    write_lab(folder, topology)
    for cluster in topology.clusters:
        settings = yaml.safe_load(folder.config(f"agent-{cluster.name}").read_text())
        assert str(WasmSettings(**settings.get("wasm", {})).modules_dir) == str(tmp_path / "wasm")
    assert (tmp_path / "wasm").is_dir()
