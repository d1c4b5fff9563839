# SPDX-License-Identifier: Apache-2.0
"""Finds the settings of a GlobalService that contradict `dns.multivalue`."""

from collections.abc import Iterator

from gtm.model.document.service_fields import ServiceFields

IGNORES_WEIGHTS = "clients pick any address of an answer, so weights would have no effect"


def multivalue_errors(spec: ServiceFields) -> Iterator[str]:
    """Yield an error for each setting whose promise an answer with several clusters would break."""
    if not spec.dns.multivalue:
        return
    routing, targets = spec.routing, spec.targets or ()
    settings_by_cause: dict[str, dict[str, object]] = {
        IGNORES_WEIGHTS: {
            "routing.weights": routing.weights,
            "routing.distribute": routing.distribute,
            **{f"targets[{index}].weight": target.weight is not None for index, target in enumerate(targets)},
        },
        "clients pick any address of an answer, so gtm could not limit a cluster's load": {
            "capacity": spec.capacity,
            "routing.healthyThreshold": targets and routing.healthy_threshold,
        },
        "a CNAME cannot share an answer with other records": {
            f"targets[{index}].cname": target.cname for index, target in enumerate(targets)
        },
        "only one cluster may get traffic": {"routing.singleActive": routing.single_active},
        "a client would not stay with one cluster": {"dns.affinity": spec.dns.affinity},
    }
    for cause, settings in settings_by_cause.items():
        if path := next((path for path, is_set in settings.items() if is_set), None):
            yield f"dns.multivalue: cannot be combined with {path}: {cause}; remove one of them"
    cluster_count, limit = len({target.cluster for target in targets}), spec.dns.max_answers
    # A stored resource does not say whether a default was written out, so only another value is a choice.
    if limit != type(spec.dns)().max_answers and limit < cluster_count and routing.strategy == "spray":
        yield (
            f"dns.maxAnswers: is {limit}, but with dns.multivalue an answer lists all {cluster_count} "
            "clusters; raise it or remove it"
        )
