# SPDX-License-Identifier: Apache-2.0
"""Builds the validation context for a cluster's workloads, and selects the endpoint IDs of ISTIO_MUTUAL."""

import re

from gtm.model.document import WorkloadIdentity
from gtm.model.document.istio.traffic_policy import ClientTlsPart
from gtm.model.ids import ClusterName
from gtm.model.workload_identity import CLUSTER_LOCAL
from gtm.xds.resource import Resource
from gtm.xds.resources import names
from gtm.xds.resources.tls import secrets
from gtm.xds.resources.tls.trust_bundles import GatewayTrustBundles

_ANY_DOMAIN = "spiffe://[^/]+/"
"""The validation context already limits the trust domain."""
_NO_CA = """\
-----BEGIN CERTIFICATE-----
MIIBdTCCARugAwIBAgIUaShUeiHtojxdO9HijXHE8JHVhAYwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEbm9uZTAgFw0yNjEyMjYwNzIxMDBaGA8yMTI2MTIwMjA3MjEw
MFowDzENMAsGA1UEAwwEbm9uZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABOmT
9doWktpNbb6UXSP+r0RfDuNQW8GIEonpooQNA94T4qVi1NAU/wJdMwe0fjZAcgIN
DG26lgZS8+5aMY6NCK2jUzBRMB0GA1UdDgQWBBQNwJLGh6vffxMIWYn1O1HaXb0Z
RDAfBgNVHSMEGDAWgBQNwJLGh6vffxMIWYn1O1HaXb0ZRDAPBgNVHRMBAf8EBTAD
AQH/MAoGCCqGSM49BAMCA0gAMEUCIQCve1qhzWAs6LkuX7a91ulZGQzJZvU6Lwk/
InS/WV8EvQIgPerX2kerKcyo8Qpz6YlY9vBSG6oaZky9nkpwJ9YNz24=
-----END CERTIFICATE-----
"""
"""A CA whose key was discarded. A cluster without any CA trusts this one, because Envoy needs a bundle."""


def workload_validator(
    document: WorkloadIdentity, trust_bundles: GatewayTrustBundles, cluster: ClusterName
) -> Resource:
    """Trust the cluster's own CA and its meshes, but no other cluster."""
    own_domain = trust_bundles.trust_domains.get(cluster)
    bundles = {own_domain: trust_bundles.fleet_pem_by_domain[own_domain]} if own_domain else {}
    for mesh in document.spec.meshes:
        if mesh.covers(cluster):
            bundles[mesh.trust_domain] = f"{bundles.get(mesh.trust_domain, '')}{mesh.trust_bundle.strip()}\n"
    return secrets.validator(names.WORKLOAD_TRUST, bundles or {"none.invalid": _NO_CA})


def endpoint_id_patterns(tls: ClientTlsPart, service_namespace: str) -> tuple[str, ...]:
    """Return expressions for an endpoint's SPIFFE ID: `subjectAltNames`, or any account in its namespace."""
    local_prefix = f"spiffe://{CLUSTER_LOCAL}/"
    return tuple(
        _ANY_DOMAIN + re.escape(name.removeprefix(local_prefix))
        if name.startswith(local_prefix)
        else re.escape(name)
        for name in tls.subject_alt_names
    ) or (f"{_ANY_DOMAIN}ns/{re.escape(service_namespace)}/sa/[^/]+",)
