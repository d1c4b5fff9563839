# SPDX-License-Identifier: Apache-2.0
"""The manifests in the gateway guides pass `gtm analyze`."""

import re

import pytest

from gtm.policy.analysis.rules import analyze
from gtm.policy.load import load_documents
from tests.architecture.tree import ROOT

SERVICE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec: {hosts: [web.shop.example.com], ports: [{name: http, port: 80}]}
---
"""
EXAMPLES = [
    pytest.param(text, id=page.stem)
    for page in sorted((ROOT / "docs/gateways").glob("*.md"))
    if page.stem != "federation"  # Its bundle is a placeholder, which test_federation_guide.py fills in.
    for text in re.findall(r"```yaml\n(apiVersion.*?)```", page.read_text(encoding="utf-8"), re.DOTALL)
]


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_has_no_errors(example):
    documents, findings = load_documents(example if "kind: GlobalService" in example else SERVICE + example)
    messages = [str(finding) for finding in (*findings, *analyze(documents))]
    assert not [message for message in messages if message.startswith("error")], messages
