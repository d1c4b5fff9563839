# SPDX-License-Identifier: Apache-2.0
"""`dns.compiled_loop` is reported with its fix before any process restarts."""

import pytest
import yaml
from typer.testing import CliRunner

from gtm.cli.app import app
from gtm.cli.commands.fleet import apply
from gtm.installer.fleet_file import FleetFile
from gtm.model.errors import ConfigError
from gtm.settings.load import load_settings

FIX = "dns.compiled_loop: is not a setting, because DNS workers have no compiled loop. Delete this key"


def test_config_check_reports_the_setting(tmp_path):
    path = tmp_path / "dns.yaml"
    path.write_text("name: eu\ndns: {listen: ['127.0.0.1:53'], compiled_loop: auto}\n")
    result = CliRunner().invoke(app, ["config", "check", str(path)])
    assert FIX in f"{result.output}{result.exception}"
    assert result.exit_code


@pytest.mark.parametrize("role", ["manager", "dns"])
def test_the_fleet_file_reports_the_setting(tmp_path, role):
    path = tmp_path / "fleet.yaml"
    values = {"manager": {role: {"settings": {"dns": {"compiled_loop": "off"}}}}}
    path.write_text(yaml.safe_dump({"values": values}))
    with pytest.raises(ConfigError, match=f"values.manager.{role}.settings.{FIX}"):
        load_settings(FleetFile, path, {})


async def test_a_set_flag_reports_the_setting(monkeypatch):
    async def parsed_by_helm(flag, _text):
        return {"dns": {"settings": {"dns": {"compiled_loop": "off"}}}} if flag == "--manager-set" else {}

    monkeypatch.setattr(apply, "parse_set_flag", parsed_by_helm)
    with pytest.raises(ConfigError, match=f"--manager-set: manager.dns.settings.{FIX}"):
        await apply._with_set_flags(FleetFile.model_construct(), "dns.settings.dns.compiled_loop=off", "")
