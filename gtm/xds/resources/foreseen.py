# SPDX-License-Identifier: Apache-2.0
"""What a route will make of a request, told ahead of that to whoever judges requests. Pure.

Envoy changes paths and headers as it sends a request on, behind all filters. So two filters of a gateway
do it before access is checked, on copies: one makes headers and takes the path without its query, the other
changes that path as the route will. They act only for routes that ask for it.
"""

from envoy.config.core.v3 import base_pb2
from envoy.extensions.filters.http.header_mutation.v3 import header_mutation_pb2
from envoy.extensions.filters.http.header_to_metadata.v3 import header_to_metadata_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import (
    http_connection_manager_pb2 as hcm_pb2,
)

from gtm.xds.resources.changed import Change, Way, new_header
from gtm.xds.resources.names import PATH_HEADER
from gtm.xds.resources.wrap import pack

TAKEN_FILTER, FORESEEN_FILTER = "gtm.access.path", "gtm.access.foreseen"
"""Named like the filter that they work for: what patches put before that one stands before these, too."""
PATH_KEY = "path"
"""Where the path is, in metadata that is named after the second filter."""
_OVERWRITE = base_pb2.HeaderValueOption.OVERWRITE_IF_EXISTS_OR_ADD


def filters() -> list[hcm_pb2.HttpFilter]:
    """Both, to stand right before access is checked."""
    idle = {
        TAKEN_FILTER: header_mutation_pb2.HeaderMutation(),
        FORESEEN_FILTER: header_to_metadata_pb2.Config(),
    }
    return [hcm_pb2.HttpFilter(name=name, typed_config=pack(config)) for name, config in idle.items()]


def foresee(way: Way, change: Change) -> None:
    """Have them tell what becomes of requests that go this way."""
    taken = header_mutation_pb2.HeaderMutationPerRoute()
    steps = taken.mutations.request_mutations
    for name, found in sorted(change.made.items()):
        copy = new_header(name)
        # Envoy writes nothing for a header that is missing: what the request brought would count.
        steps.add(remove=copy)
        steps.add().append.CopyFrom(_option(copy, f"%REQ({name})%", _OVERWRITE))
        for each in found:
            if each.value is None:
                steps.add(remove=copy)
            else:
                steps.add().append.CopyFrom(_option(copy, each.value, each.action))
        way.request_headers_to_remove.append(copy)
    if change.rewrite is not None:
        steps.add().append.CopyFrom(_option(PATH_HEADER, "%PATH(NQ:PATH)%", _OVERWRITE))
        config = header_to_metadata_pb2.Config(request_rules=[_rewritten(*change.rewrite)])
        way.typed_per_filter_config[FORESEEN_FILTER].CopyFrom(pack(config))
    if steps:
        way.typed_per_filter_config[TAKEN_FILTER].CopyFrom(pack(taken))


def _rewritten(expression: str, instead: str) -> header_to_metadata_pb2.Config.Rule:
    rule = header_to_metadata_pb2.Config.Rule(header=PATH_HEADER, remove=True)
    rule.on_header_present.metadata_namespace, rule.on_header_present.key = FORESEEN_FILTER, PATH_KEY
    changed = rule.on_header_present.regex_value_rewrite
    changed.pattern.regex, changed.substitution = expression, instead
    return rule


def _option(name: str, value: str, action: int) -> base_pb2.HeaderValueOption:
    header = base_pb2.HeaderValue(key=name, value=value)
    return base_pb2.HeaderValueOption(header=header, append_action=action, keep_empty_value=not value)
