# SPDX-License-Identifier: Apache-2.0
"""`gtm analyze` with several files: findings name the right file and line."""

import json
from pathlib import Path

from typer.testing import CliRunner

from gtm.cli.app import app

SERVICE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {name: NAME, namespace: shop}
spec:
  hosts: [NAME.example.com]
  ports: [{name: http, port: PORT}]
"""


def test_a_finding_names_its_file_and_its_line_there(tmp_path: Path) -> None:
    good, bad = tmp_path / "good.yaml", tmp_path / "bad.yaml"
    good.write_text(SERVICE.replace("NAME", "web").replace("PORT", "80"))
    bad.write_text(SERVICE.replace("NAME", "api").replace("PORT", "99999"))
    for files in ((good, bad), (bad, good)):
        flags = [part for path in files for part in ("-f", str(path))]
        result = CliRunner().invoke(app, ["analyze", "-o", "json", *flags])
        errors = [row for row in json.loads(result.stdout) if row["severity"] == "error"]
        assert [(row["file"], row["line"]) for row in errors] == [(str(bad), 6)]
        assert result.exit_code == 1
        table = CliRunner().invoke(app, ["analyze", *flags]).stdout
        assert "bad.yaml:error:GlobalService/shop/api" in "".join(table.split())  # wrapped at any point


def test_findings_are_sarif_with_rules_and_places(tmp_path: Path) -> None:
    """What code scanning needs of SARIF 2.1.0: sections 3.19.23, 3.27.5, 3.28 and 3.29 of the standard."""
    path = tmp_path / "a b.yaml"
    path.write_text(SERVICE.replace("NAME", "web").replace("PORT", "80") + "---\nkind: Thing\n")
    result = CliRunner().invoke(app, ["analyze", "-o", "sarif", "-f", str(path)])
    assert result.exit_code == 1
    log = json.loads(result.stdout)
    (run,) = log["runs"]
    rules = run["tool"]["driver"]["rules"]
    assert log["version"] == "2.1.0"
    assert len({rule["id"] for rule in rules}) == len(rules)
    assert all(rule["help"]["text"] and rule["fullDescription"]["text"] for rule in rules)
    assert all(rules[each["ruleIndex"]]["id"] == each["ruleId"] for each in run["results"])
    found = {each["ruleId"]: each for each in run["results"]}
    refused, hosts = found["document-refused"], found["hosts-without-zone"]
    assert (refused["level"], hosts["level"]) == ("error", "warning")
    for each, line in ((refused, 8), (hosts, 5)):
        place = each["locations"][0]["physicalLocation"]
        assert place["artifactLocation"]["uri"] == f"file://{tmp_path}/a%20b.yaml"
        assert place["region"] == {"startLine": line}
