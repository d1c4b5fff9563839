# SPDX-License-Identifier: Apache-2.0
"""Turns an AdmissionReview request for a new pod into its response. Pure."""

import json
from base64 import b64encode

from gtm.model.errors import ConfigError
from gtm.xds.injection.config import ClusterSidecarSettings, Manifest
from gtm.xds.injection.pod import inject_sidecar
from gtm.xds.injection.selection import skip_reason


def review_pod(
    admission_request: Manifest, template: ClusterSidecarSettings, *, may_limit_cpu: bool = True
) -> Manifest:
    response = {"uid": admission_request["uid"], "allowed": True}
    if not skip_reason(admission_request["object"], admission_request["namespace"], template.gtm_namespace):
        try:
            pod = inject_sidecar(admission_request["object"], template, may_limit_cpu=may_limit_cpu)
        except ConfigError as error:
            response |= {"allowed": False, "status": {"code": 400, "message": "; ".join(error.faults)}}
        else:
            patch = [
                {"op": "add", "path": f"/{field}", "value": pod[field]} for field in ("metadata", "spec")
            ]
            response |= {"patchType": "JSONPatch", "patch": b64encode(json.dumps(patch).encode()).decode()}
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}
