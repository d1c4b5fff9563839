# SPDX-License-Identifier: Apache-2.0
"""Loads the agent's SPIFFE identities: for the control plane, for its xDS server, and for its gateways."""

from gtm.identity.sources.svid_files import IdentityFiles
from gtm.identity.sources.workload_api import WorkloadSource, own_svid_selector
from gtm.identity.spiffe_id import AGENT, GATEWAY, gateway_id
from gtm.model.errors import ConfigError
from gtm_agent._gateway_identity import GatewayIdentityFiles
from gtm_agent.settings import AgentSettings


def identity_sources(settings: AgentSettings) -> list[WorkloadSource]:
    directory, spire = settings.identity.dir, settings.identity.spire
    if spire is None:
        return []
    agent = own_svid_selector(AGENT, required_identity_name=settings.cluster)
    gateway = own_svid_selector(GATEWAY, required_identity_name=settings.cluster)
    matchers = {"cluster": agent, "gateway": gateway}
    cluster_matchers = {
        directory / name: matcher for name, matcher in matchers.items() if name in settings.identities
    }
    sources = [WorkloadSource(spire.socket, cluster_matchers, spire.timeout)] if cluster_matchers else []
    if spire.control_socket:
        sources.append(WorkloadSource(spire.control_socket, {directory / "control": agent}, spire.timeout))
    return sources


async def fetch_identities(settings: AgentSettings) -> None:
    """Wait for the first identities. Raises ConfigError if a Workload API times out."""
    for source in identity_sources(settings):
        await source.wait_for_svids()


class AgentIdentityFiles:
    """The agent's identities. Raises ConfigError that lists every invalid identity in use."""

    def __init__(self, settings: AgentSettings, *, allow_expired: bool = True) -> None:
        directory = settings.identity.dir
        self.control = IdentityFiles(directory / "control", allow_expired=allow_expired)
        self.cluster, self.gateway = (
            GatewayIdentityFiles(
                directory / name, settings.state_dir / f"last-usable-{name}", allow_expired=allow_expired
            )
            for name in ("cluster", "gateway")
        )
        files = {"control": self.control, "cluster": self.cluster, "gateway": self.gateway}
        self.in_use = [files[name] for name in settings.identities]
        errors: list[str] = []
        for identity in self.in_use:
            try:
                identity.current()
            except ConfigError as error:
                errors += error.faults
        if errors:
            raise ConfigError(errors)
        if self.gateway not in self.in_use:
            return
        domain = self.cluster.current().spiffe_id.trust_domain
        expected = gateway_id(domain, settings.cluster)
        actual = self.gateway.current().spiffe_id
        if actual != expected:
            raise ConfigError(
                [f"{self.gateway.svid_path}: is {actual}, not {expected}; issue a new certificate"]
            )
