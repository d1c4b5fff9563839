# SPDX-License-Identifier: Apache-2.0
"""Asks each installed etcd member for its view of the membership. It only reads."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import grpc.aio
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from gtm.installer.cluster import ClusterClient, CommandFailed, InstallError, in_parallel
from gtm.installer.etcd.host import KubernetesMember
from gtm.installer.etcd.pods import ISOLATED_POD
from gtm.installer.etcd.sites import root_config
from gtm.installer.etcd_members import member_channel, root_credentials
from gtm.installer.workloads import component_selector
from gtm.model.lineage import Lineage
from gtm.takeover.member_state import probe
from gtm.takeover.membership import EtcdMembershipClient

_STATUS_TIMEOUT_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView:
    has_leader: bool
    commit_index: int
    voter_urls: Mapping[str, str]
    """The peer URL of each voting member, by name."""


@dataclass(frozen=True, slots=True)
class EtcdSurvey:
    views: Mapping[str, MemberView] = field(default_factory=dict)
    """The views of the members that responded, by cluster name."""

    def is_excluded(self, name: str) -> bool:
        """Return whether a quorum runs without this member. A superseded etcd may have a quorum too."""
        return any(view.has_leader and name not in view.voter_urls for view in self.views.values())


async def survey_members(clusters: Sequence[ClusterClient]) -> EtcdSurvey:
    async def ask(cluster: ClusterClient) -> MemberView | None:
        if not await cluster.list_objects("pods", f"--selector={component_selector('etcd')}"):
            return None
        if await cluster.get("pod", ISOLATED_POD):  # Its view is not one that the fleet uses.
            return None
        try:
            async with root_config(cluster) as config:
                return await read_view(KubernetesMember(cluster, config))
        except InstallError:  # The run issues a missing root identity, and then asks again.
            return None

    return EtcdSurvey({name: view for name, view in (await in_parallel(clusters, ask)).items() if view})


async def current_members(clusters: Sequence[ClusterClient]) -> tuple[list[ClusterClient], set[str]]:
    """Return the clusters whose members are part of the current quorum, and the names of all its voters."""

    async def ask(cluster: ClusterClient) -> tuple[Lineage, MemberView | None] | None:
        if await cluster.get("pod", ISOLATED_POD):
            return None
        async with root_config(cluster) as config:
            member = KubernetesMember(cluster, config)
            state = await probe(member, _STATUS_TIMEOUT_S)
            if state is None:
                return None
            return state.lineage, await read_view(member) if state.has_quorum else None

    results = {name: result for name, result in (await in_parallel(clusters, ask)).items() if result}
    views = {
        name: view
        for name, (lineage, view) in results.items()
        if view and not any(other.supersedes(lineage) for other, _ in results.values())
    }
    voters = {name for view in views.values() for name in view.voter_urls}
    return [cluster for cluster in clusters if cluster.name in views], voters


async def read_view(member: KubernetesMember) -> MemberView | None:
    """Return None if the member is down, is a learner, or has had no quorum since it started."""
    try:
        async with (
            member.connect() as config,
            member_channel(config.endpoints[0], root_credentials(config)) as channel,
        ):
            maintenance = rpc_pb2_grpc.MaintenanceStub(channel)
            status = await maintenance.Status(rpc_pb2.StatusRequest(), timeout=_STATUS_TIMEOUT_S)
            urls = await EtcdMembershipClient(channel).voter_urls()
    except grpc.aio.AioRpcError, CommandFailed:
        return None
    return MemberView(has_leader=bool(status.leader), commit_index=status.raftIndex, voter_urls=urls)
