# SPDX-License-Identifier: Apache-2.0
"""Rejects a Gateway's new `httpsRedirect` if no plaintext request can reach any gateway. Pure.

Every other redirect without effect stays a warning, because its rejection would do harm:

- If any gateway may get plaintext, the redirect protects that gateway's clients. That includes external
  gateways, agents that are too old to say, and clusters that have not reported yet.
- A Gateway that is stored with a redirect must stay editable, whatever its gateways' settings have become.
"""

from collections.abc import Iterable, Iterator

from gtm.model.document import Document, Gateway
from gtm.model.world import World
from gtm.policy.analysis.https_redirects import redirect_fields, redirect_findings
from gtm.policy.finding import Finding, Severity


def check_https_redirects(world: World, new_world: World, changed: Iterable[Document]) -> Iterator[Finding]:
    """Yield an error for each redirect of a Gateway that `world` has without any."""
    clusters = [name for name, profile in new_world.profiles.items() if profile.tls_only_gateways]
    for gateway in changed if clusters else ():
        stored = world.documents.get(gateway.key)
        has_stored_redirect = isinstance(stored, Gateway) and redirect_fields(stored)
        if isinstance(gateway, Gateway) and not has_stored_redirect and not _may_get_plaintext(new_world):
            yield from redirect_findings(Severity.ERROR, gateway, clusters)


def _may_get_plaintext(world: World) -> bool:
    has_unreported = world.clusters().keys() - world.profiles.keys() - world.agentless_clusters()
    return bool(has_unreported) or any(
        gateway.ports.public and gateway.name not in (profile.tls_only_gateways or ())
        for profile in world.profiles.values()
        for gateway in profile.gateways
    )
