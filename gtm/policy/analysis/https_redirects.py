# SPDX-License-Identifier: Apache-2.0
"""Finds each Gateway's `httpsRedirect` that no plaintext request can reach. Pure."""

from collections.abc import Collection, Iterator

from gtm.model.document import Gateway
from gtm.model.document.gateway_restrictions import ClientRestriction
from gtm.model.ids import ClusterName
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.restricted_hosts import listeners_if_restricted


def unreachable_https_redirects(resources: DocumentSet) -> Iterator[Finding]:
    """Reports `httpsRedirect` in a fleet whose gateways have no port for plain HTTP."""
    clusters = resources.gateway_use.tls_only_clusters
    for gateway in resources.gateways if clusters else ():
        yield from redirect_findings(Severity.WARNING, gateway, clusters)


def redirect_fields(gateway: Gateway) -> set[str]:
    """Return the paths of the `httpsRedirect` fields that apply to the public listener."""
    return {
        listener.field_path
        for listeners in listeners_if_restricted([gateway]).values()
        for listener in listeners
        if listener.restriction is ClientRestriction.REDIRECT_PLAINTEXT
    }


def redirect_findings(
    severity: Severity, gateway: Gateway, tls_only_clusters: Collection[ClusterName]
) -> Iterator[Finding]:
    """The fix names the server, because an HTTP server without its redirect admits plaintext later."""
    clusters = ", ".join(sorted(tls_only_clusters))
    message = f"has no effect in {clusters}, where a gateway accepts only TLS, so http:// URLs fail"
    fix = (
        "set public_http on the gateways (gateway.ports.publicHttp in the Helm chart), "
        "or keep only HTTPS servers, without a redirect"
    )
    for field_path in sorted(redirect_fields(gateway)):
        yield finding_on(severity, gateway, field_path, message, fix)
