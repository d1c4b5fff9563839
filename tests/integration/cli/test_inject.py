# SPDX-License-Identifier: Apache-2.0
"""The output of `gtm inject`. A script replaces kubectl."""

import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
import yaml

from gtm.xds.injection.config import TEMPLATE_ANNOTATION
from tests.support.injection import TEMPLATE

pytestmark = pytest.mark.integration


def test_the_output_is_utf8_in_every_locale(tmp_path):
    webhook = {"metadata": {"annotations": {TEMPLATE_ANNOTATION: msgspec.json.encode(TEMPLATE).decode()}}}
    (tmp_path / "kubectl").write_text(f"#!/bin/sh\nprintf %s '{json.dumps({'items': [webhook]})}'\n")
    (tmp_path / "kubectl").chmod(0o755)
    path = tmp_path / "greeting.yaml"
    path.write_text("{kind: ConfigMap, data: {greeting: Grüße}}", encoding="utf-8")
    environment = {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}", "PYTHONIOENCODING": "ascii"}

    command = [Path(sys.executable).with_name("gtm"), "inject", "-f", path]
    output = subprocess.check_output(command, env=os.environ | environment)
    assert yaml.safe_load(output)["data"] == {"greeting": "Grüße"}
