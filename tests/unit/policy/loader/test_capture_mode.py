# SPDX-License-Identifier: Apache-2.0
"""The warning for the ignored `captureMode` of a Sidecar."""

from gtm.policy.load import load_documents

SIDECAR = """apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {namespace: shop, name: default}
spec: {egress: [{hosts: ["./*"], captureMode: NONE}]}
"""


def test_the_warning_says_that_injected_sidecars_intercept_traffic():
    _, (finding,) = load_documents(SIDECAR)
    assert "injected sidecars intercept traffic" in str(finding)
