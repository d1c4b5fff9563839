# SPDX-License-Identifier: Apache-2.0
"""Finds the settings of a GlobalService that contradict `boundTo`."""

from collections.abc import Iterator

from gtm.model.document.service_fields import ServiceFields


def binding_errors(spec: ServiceFields) -> Iterator[str]:
    """Yield an error for each setting that needs another cluster, or that rules out the bound one."""
    cluster, routing, policy = spec.bound_to, spec.routing, spec.routing.policy
    if cluster is None:
        return
    conflicts_by_cause: dict[str, dict[str, object]] = {
        "names another cluster": {
            "targets": {target.cluster for target in spec.targets or ()} - {cluster},
            "routing.order": set(routing.order) - {cluster},
            "routing.orderByLocality": routing.listed_sites - {cluster},
            "routing.weights": routing.weights.keys() - {cluster},
        },
        "is for a service that can move to another cluster": {
            "group": spec.group,
            "routing.singleActive": routing.single_active,
            "routing.minimumClusters": routing.minimum_clusters,
        },
        "forbids that cluster": {
            "routing.policy.forbiddenClusters": policy and cluster in policy.forbidden_clusters,
            "routing.policy.allowedClusters": policy
            and policy.allowed_clusters
            and cluster not in policy.allowed_clusters,
        },
    }
    for cause, conflicts in conflicts_by_cause.items():
        for path, is_set in conflicts.items():
            if is_set:
                yield f"boundTo: is {cluster}, but {path} {cause}; remove one of them"
