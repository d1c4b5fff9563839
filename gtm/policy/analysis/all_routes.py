# SPDX-License-Identifier: Apache-2.0
"""Translates all routes as the gateways get them, for the rules that ask what is public. Pure."""

from gtm.policy.analysis.virtual_service import build_analysis_host_index
from gtm.policy.incremental.memo import Memo
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.service_entry import translate_service_entries
from gtm.policy.translate.service_routes import TranslatedRoutes, translate_routes


def translate_all_routes(resources: DocumentSet) -> TranslatedRoutes:
    services = {service.service: service for service in resources.proxied}
    services |= translate_service_entries(
        resources.service_entries, resources.proxied, resources.destination_rules
    )
    host_index = build_analysis_host_index(
        list(services.values()), resources.destination_rules, resources.gateways, (), resources.grants
    )
    # The translation merges both kinds by rank, so a position alone would not be unique.
    return translate_routes(
        {(position, route.key): route for position, route in enumerate(resources.virtual_services)},
        {(position, route.key): route for position, route in enumerate(resources.gateway_routes)},
        resources.connection_routes,
        services,
        host_index,
        Memo(),
        resources.gateways,
    )
