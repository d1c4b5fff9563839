# SPDX-License-Identifier: Apache-2.0
"""Maps the labels of Istio's ingress, egress and east-west gateways to gtm's listeners. Pure."""

from collections.abc import Mapping

from gtm.model.rate_limit import RateLimitListener

_GATEWAY_LABELS = frozenset({"istio", "istio.io/gateway-name", "gateway.networking.k8s.io/gateway-name"})
GATEWAY_KINDS = frozenset({"Gateway", "GatewayClass"})
"""The `targetRefs` kinds that refer to gateways."""


def listener_for_labels(labels: Mapping[str, str]) -> RateLimitListener | None:
    """Return the listener for the Istio gateway that `labels` select, or None if they select no gateway."""
    gateway_names = [
        value for key, value in labels.items() if key in _GATEWAY_LABELS or value.endswith("gateway")
    ]
    if not gateway_names:
        return None
    text = " ".join(gateway_names)
    if "eastwest" in text:
        return "ingress"
    return "egress" if "egress" in text else "public"
