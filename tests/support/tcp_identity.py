# SPDX-License-Identifier: Apache-2.0
"""Manifests for TCP ports that need an identity, and a client that connects as a sidecar does."""

import json
import ssl
from uuid import uuid4

from gtm.xds.resources.listener._caller_chains import caller_alpn
from tests.support.pki import Leaf, forge

MESH = "workloads.test"


def manifest(api_version, kind, spec, name="db", namespace="shop"):
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})


def enforced_identity(ca):
    spec = {"enforce": True, "meshes": [{"trustDomain": MESH, "trustBundle": ca.bundle().pem().decode()}]}
    return manifest("gtm.internal/v1alpha1", "WorkloadIdentity", spec, "default", namespace="")


def mtls(mode):
    return manifest("security.istio.io/v1", "PeerAuthentication", {"mtls": {"mode": mode}})


def policy(*sources, action="ALLOW", name="db"):
    """Return a policy for the whole namespace with one rule for each source. None matches everyone."""
    rules = [{"from": [{"source": source}]} if source else {} for source in sources]
    return manifest("security.istio.io/v1", "AuthorizationPolicy", {"action": action, "rules": rules}, name)


def service_policy(service, source, action="ALLOW", *other_sources):
    """Return a policy for one service. A source of None matches everyone."""
    rules = [{"from": [{"source": each}]} if each else {} for each in (source, *other_sources)]
    spec = {"selector": {"matchLabels": {"app": service}}, "action": action, "rules": rules}
    return manifest("security.istio.io/v1", "AuthorizationPolicy", spec, f"{service}-{action.lower()}")


def tcp_route(service, *destinations, sni_hosts=(), source_subnet=""):
    """Return a VirtualService that splits a service's connections evenly. `sni_hosts` make a TLS route."""
    weight = 100 // len(destinations)
    rule = {"route": [{"destination": {"host": host}, "weight": weight} for host in destinations]}
    if sni_hosts or source_subnet:
        rule["match"] = [{"sniHosts": sni_hosts} if sni_hosts else {"sourceSubnet": source_subnet}]
    spec = {"hosts": [service, *sni_hosts], "tls" if sni_hosts else "tcp": [rule]}
    return manifest("networking.istio.io/v1", "VirtualService", spec, service)


def accounts(*names):
    return {"serviceAccounts": [f"shop/{name}" for name in names]}


def alpn_of(account):
    return caller_alpn(f"/ns/shop/sa/{account}")


def client_context(*key_pair_files, claims=""):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if key_pair_files:
        context.load_cert_chain(*key_pair_files)
    if claims:
        context.set_alpn_protocols([alpn_of(claims)])
    return context


def workload_context(ca, account, claims=""):
    """Return a context with the account's certificate. Its ALPN names `claims`, or else the account."""
    path = ca.directory.parent / f"{uuid4()}.pem"
    path.write_bytes(b"".join(forge(ca.directory, Leaf(uris=(f"spiffe://{MESH}/ns/shop/sa/{account}",)))))
    return client_context(path, claims=claims or account)
