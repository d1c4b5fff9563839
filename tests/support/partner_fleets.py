# SPDX-License-Identifier: Apache-2.0
"""Two fleets with one real gateway for each cluster, of which one calls the other as a partner."""

from contextlib import asynccontextmanager

from tests.integration.gateways.mesh import running_mesh
from tests.support.gateway_world import policy_document, route, service_document
from tests.support.pki import cluster_trust_domain, make_pki

EU, LAB = cluster_trust_domain("eu"), cluster_trust_domain("lab")


def _federation(name, domain, spec):
    return policy_document(
        f"apiVersion: gtm.internal/v1alpha1\nkind: Federation\nmetadata: {{name: {name}}}\n"
        f"spec: {{trustDomain: {domain}, bundle: '{{\"keys\": []}}', {spec}}}"
    )


@asynccontextmanager
async def partner_fleets(root, clusters=("eu",)):
    """Yield two fleets. lab calls shop/web at its partner acme, through the cluster eu."""
    pki = make_pki(root / "pki", [*clusters, "lab"])
    routes = {"shop/web": (route("eu", {"eu": 100}),)}
    async with (
        running_mesh(root, pki, list(clusters), (service_document("shop/web"),), routes, 2) as acme,
        running_mesh(root, pki, ["lab"], (service_document("desk/tickets"),), {}, 1) as lab,
    ):
        eu, bundles = acme.sites["eu"], pki.bundles()
        inbound = f"inbound: [{{callers: ['spiffe://{LAB}/gtm/gateway/lab'], services: [shop/web]}}]"
        outbound = (
            f"outbound: {{gateways: ['{eu.address}:{eu.ports['ingress']}'], "
            f"spiffeId: 'spiffe://{EU}/gtm/gateway/eu', services: [{{namespace: shop, name: web}}]}}"
        )
        for mesh, other, document in (
            (acme, LAB, _federation("lab", LAB, inbound)),
            (lab, EU, _federation("acme", EU, outbound)),
        ):
            own = {domain: bundles[domain] for domain in map(cluster_trust_domain, mesh.sites)}
            mesh.publish(bundles=own, partners={other: bundles[other]}, policies=(document,))
        yield acme, lab
        assert acme.refusals + lab.refusals == []
