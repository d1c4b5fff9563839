# SPDX-License-Identifier: Apache-2.0
"""Stops an upgrade that would close access, until the resources are fixed or the closure is accepted."""

from gtm.api.client import ApiUnreachable
from gtm.api.upgrade_check import closed_by_upgrade, is_older_release
from gtm.installer.cluster import CommandFailed, InstallError
from gtm.installer.installation import Installation
from gtm.installer.releases import AGENT
from gtm.model.errors import StoreUnavailable
from gtm.model.public_https import PublicHttps, public_https
from gtm.policy.closed_access.report import as_finding
from gtm.policy.finding import Severity


async def check_closed_access(installation: Installation) -> None:
    """Raises InstallError. With --force, silent managers are no error, because the run may repair them."""
    states = installation.state_by_cluster.values()
    is_upgrade = any(is_older_release(version) for state in states for version in state.workload_versions)
    if not (is_upgrade and installation.options.changes_workloads):
        return
    try:
        async with installation.api.connect() as client:
            found = await closed_by_upgrade(client, installed_https=_installed_https(installation))
    except (ApiUnreachable, StoreUnavailable, CommandFailed, InstallError) as error:
        problem = f"cannot check which callers the upgrade would deny: {error}"
        if not installation.options.force:
            raise InstallError(
                f"{problem}. Nothing was changed. --force upgrades without the check."
            ) from None
        installation.progress(f"warning: {problem}")
        return
    accepted_causes = installation.options.accepted_causes
    for closed in found:
        severity = Severity.WARNING if closed.cause in accepted_causes else Severity.ERROR
        installation.progress(str(as_finding(closed, severity)))
    if causes := sorted({closed.cause for closed in found} - accepted_causes):
        flags = " ".join(f"--accept {cause}" for cause in causes)
        raise InstallError(
            "the upgrade would close the access that is listed above. Nothing was changed. "
            f"Fix or annotate those resources, or pass {flags}."
        )


def _installed_https(installation: Installation) -> dict[str, PublicHttps]:
    """Read the installed values, because the new managers configure the gateways of the old agents too."""
    found = {}
    for cluster, state in installation.state_by_cluster.items():
        installed = state.workload_values(AGENT)
        values = AGENT.with_defaults(installed)
        if installed and "gateways" not in values["agent"]["settings"]:
            certificates = values["certificates"] or {}
            found[cluster] = public_https(
                has_certificate=bool(values["gateway"]["publicSecret"]),
                trusted_hops=values["gateway"].get("publicTrustedHops"),
                has_host_certificates=bool(
                    certificates.get("namespaces") or certificates.get("sharedNamespaces")
                ),
            )
    return found
