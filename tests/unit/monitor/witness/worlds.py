# SPDX-License-Identifier: Apache-2.0
"""Small worlds with clusters, gateways and declared witnesses."""

from collections.abc import Mapping, Sequence

from gtm.model.document import Cluster, ClusterSpec, Witness, WitnessSpec
from gtm.model.document_base import LocalityPart, Metadata
from gtm.model.report import ClusterProfile, Gateway, GatewayPorts
from gtm.model.world import World
from gtm.store import keys
from gtm.store.codec import encode
from gtm.store.protocol import Put
from gtm.store.world_builder import WorldBuilder


def cluster(name: str, region: str = "", state: str = "active", site: str | None = None) -> Cluster:
    return Cluster(
        metadata=Metadata(name=name),
        spec=ClusterSpec.model_validate(
            {
                "locality": LocalityPart(region=region or name),
                "trust_domain": f"{name}.test",
                "state": state,
                "site": site,
            }
        ),
    )


def witness(name: str, site: str, ready: str | None = None) -> Witness:
    return Witness(metadata=Metadata(name=name), spec=WitnessSpec(site=site, region="far", ready=ready))


def gateway(name: str, ingress: int = 15443, public: int = 8443, address: str = "127.0.0.1") -> Gateway:
    return Gateway(name=name, addresses=(address,), ports=GatewayPorts(ingress, public))


def puts(
    documents: Sequence[Cluster | Witness],
    gateways: Mapping[str, Sequence[Gateway]],
    bundles: Mapping[str, str],
) -> list[Put]:
    return [
        *(Put(keys.document(document.key), encode(document)) for document in documents),
        *(Put(keys.profile(c), encode(ClusterProfile(gateways=tuple(g)))) for c, g in gateways.items()),
        *(Put(keys.bundle(c), text.encode()) for c, text in bundles.items()),
    ]


def world(
    documents: Sequence[Cluster | Witness],
    gateways: Mapping[str, Sequence[Gateway]] | None = None,
    bundles: Mapping[str, str] | None = None,
) -> World:
    draft = WorldBuilder(World())
    for revision, put in enumerate(puts(documents, gateways or {}, bundles or {}), 1):
        draft.put(put.key, put.value, revision)
    return draft.finish(100)
