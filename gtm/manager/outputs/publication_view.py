# SPDX-License-Identifier: Apache-2.0
"""Describes the state of a DnsPublication for the API. Pure."""

from gtm.api.schemas.publications import PublicationView
from gtm.dns.publish.report import Proposal
from gtm.model.document import DnsPublication, DnsPublicationSpec
from gtm.model.document.dns.publication import CLOUDFLARE_MIN_TTL_S


def publication_view(
    publication: DnsPublication,
    leader_name: str,
    *,
    state: str,
    error: str,
    since_last_success_s: float | None = None,
    last_publish_result: Proposal | None = None,
) -> PublicationView:
    spec = publication.spec
    return PublicationView(
        name=publication.metadata.name,
        zone=spec.zone,
        target=_describe_target(spec),
        owner=spec.owner,
        leader=leader_name,
        state=state,
        fault=error,
        age_s=since_last_success_s,
        proposal=last_publish_result or Proposal(),
        min_ttl_s=int(spec.ttl or (CLOUDFLARE_MIN_TTL_S if spec.cloudflare else 0)),
    )


def _describe_target(spec: DnsPublicationSpec) -> str:
    if spec.hosted_provider is not None:
        return "Route 53" if spec.route53 else "Cloudflare"
    endpoint = spec.dns_endpoint
    if endpoint is None:
        return f"server {spec.rfc2136.server}" if spec.rfc2136 else ""
    if endpoint.kubernetes is None:
        return f"folder {endpoint.folder}"
    return f"Kubernetes namespace {endpoint.namespace}"
