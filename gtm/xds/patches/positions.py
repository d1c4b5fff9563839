# SPDX-License-Identifier: Apache-2.0
"""Finds the patches that are positioned by a filter which neither gateways nor other patches have. Pure.

The result does not depend on the patches' order, which a backup does not record.
"""

from collections.abc import Sequence

from gtm.policy.envoy_filter.type_registry import canonical_filter_name
from gtm.xds.patches.filters import ISTIO_DEFAULT_FILTERS
from gtm.xds.patches.listeners import patch_sample_listeners
from gtm.xds.patches.patch import BUILT_IN_FILTERS, Patch

_FILTER_TYPES = frozenset({"NETWORK_FILTER", "HTTP_FILTER"})
_GATEWAY_FILTERS = frozenset(
    {
        *BUILT_IN_FILTERS,
        *ISTIO_DEFAULT_FILTERS,
        "envoy.filters.http.router",
        "envoy.filters.network.http_connection_manager",
        "envoy.filters.network.set_filter_state",
        "envoy.filters.network.tcp_proxy",
    }
)
"""Gateways have these filters wherever the traffic that a patch would check needs them."""


def restrictions_without_position(patches: Sequence[Patch]) -> list[Patch]:
    """Return the patches that may restrict access, and that would match nothing for this reason."""
    placed = [patch for patch in patches if patch.apply_to in _FILTER_TYPES]
    restrictions = []
    while unplaced := [patch for patch in placed if _lacks_position(patch, placed)]:
        placed = [patch for patch in placed if patch not in unplaced]
        restrictions += [patch for patch in unplaced if patch.restricts_access]
    if not restrictions:
        return []
    # A patch of a listener or a filter chain can add filters too.
    results = patch_sample_listeners(patches, (), ()).values()
    applied = {patch_id for each in results for patch_id in each.applied_patch_ids}
    return [each for each in restrictions if (each.envoy_filter_key, each.index_in_document) not in applied]


def _lacks_position(patch: Patch, others: Sequence[Patch]) -> bool:
    name = canonical_filter_name(patch.matched_name)
    if not name or patch.is_merge or name in _GATEWAY_FILTERS or name.startswith("gtm."):
        return False
    return not any(
        other is not patch
        and other.apply_to == patch.apply_to
        and (other.is_addition or other.operation == "REPLACE")
        and canonical_filter_name(other.added_name) == name
        and (
            other.selects_all_services or other.envoy_filter_key.namespace == patch.envoy_filter_key.namespace
        )
        for other in others
    )
