# SPDX-License-Identifier: Apache-2.0
"""`gtm fleet apply`: make the clusters match the fleet file."""

import sys
from functools import partial
from pathlib import Path
from typing import Annotated

import typer
from pydantic import ValidationError

from gtm.cli.commands.fleet.options import (
    DEFAULT_FLEET_FILE,
    FleetFileOption,
    YesOption,
    confirm,
    print_progress,
)
from gtm.cli.commands.traffic.drain_wait import ClusterDrainTracker
from gtm.cli.output import command, duration_s, is_writable_file
from gtm.installer.checkout.build import ImageBuild, build_and_push, plan_builds
from gtm.installer.closed_access import check_closed_access
from gtm.installer.cluster import InstallError
from gtm.installer.connection import connect_fleet
from gtm.installer.delegation import describe_delegation
from gtm.installer.fleet_api import FleetApi
from gtm.installer.fleet_file import ChartValues, FleetFile, load_fleet_file
from gtm.installer.gitops import describe_removals, has_pods_without_release
from gtm.installer.images import check_image_pulls
from gtm.installer.installation import (
    FleetApplyOptions,
    FleetApplyStage,
    Installation,
    inspect_fleet,
    plan_warnings,
)
from gtm.installer.layout import describe_layout, describe_manual_failover, has_two_sites
from gtm.installer.minimum_version import check_minimum_version
from gtm.installer.outage.detection import DownClusters, find_down_clusters
from gtm.installer.plan import describe_plan
from gtm.installer.releases import merge_values, parse_set_flag
from gtm.installer.render import render_fleet
from gtm.installer.resources import fleet_resources
from gtm.installer.saved_fleet import save_fleet
from gtm.installer.stages import run_stages
from gtm.installer.tie_breaker.machine import remaining_steps
from gtm.installer.values import section_errors
from gtm.installer.verify import verify_fleet
from gtm.model.errors import ConfigError
from gtm.settings.validation_errors import explain_validation_error
from gtm.settings.yaml_writer import dump_yaml_documents

_DryRunOption = Annotated[
    bool, typer.Option("--dry-run", help="Run the checks and show the plan, then stop.")
]
_BuildOption = Annotated[
    bool, typer.Option("--build", help="First build the images from a checkout with Docker, and push them.")
]
_RenderDirOption = Annotated[
    Path | None,
    typer.Option("--render", metavar="DIR", help="Only write values and manifests for Argo CD or Flux."),
]
_SkipSmokeTestOption = Annotated[
    bool, typer.Option("--skip-verify", help="Skip the final requests and DNS queries.")
]
_CaImportDirOption = Annotated[
    Path | None,
    typer.Option("--import-keys", metavar="DIR", help="Use the existing CAs in DIR/control and DIR/CLUSTER."),
]
_TimeoutOption = Annotated[
    str, typer.Option("--timeout", metavar="DURATION", help="The limit for each wait.")
]
_StopAfterOption = Annotated[
    FleetApplyStage | None,
    typer.Option("--stop-after", metavar="STAGE", help=f"Stop after a stage: {', '.join(FleetApplyStage)}."),
]
_NoWaitOption = Annotated[
    bool,
    typer.Option(
        "--no-wait", help="Change all clusters without waiting for pods, and apply no gtm resources."
    ),
]
_ResourcesOutOption = Annotated[
    Path | None,
    typer.Option("--resources-out", metavar="FILE", help="Also write the gtm resources to a file."),
]
_ForceOption = Annotated[
    bool,
    typer.Option("--force", help="Upgrade despite new incidents, and remove clusters despite their traffic."),
]
_ForgetOption = Annotated[
    list[str] | None,
    typer.Option("--forget", metavar="CLUSTER", help="Remove a cluster that no longer exists. Repeatable."),
]
_AcceptOption = Annotated[
    list[str] | None,
    typer.Option(
        "--accept", metavar="CAUSE", help="Upgrade although this default closes access. Repeatable."
    ),
]
_ManagerSetOption = Annotated[
    str, typer.Option("--manager-set", metavar="KEY=VALUE,…", help="Override `values.manager` for this run.")
]
_AgentSetOption = Annotated[
    str, typer.Option("--agent-set", metavar="KEY=VALUE,…", help="Override `values.agent` for this run.")
]


@command
async def apply(
    file: FleetFileOption = DEFAULT_FLEET_FILE,
    yes: YesOption = False,
    dry_run: _DryRunOption = False,
    render: _RenderDirOption = None,
    import_keys: _CaImportDirOption = None,
    timeout: _TimeoutOption = "15m",
    stop_after: _StopAfterOption = None,
    no_wait: _NoWaitOption = False,
    skip_verify: _SkipSmokeTestOption = False,
    resources_out: _ResourcesOutOption = None,
    force: _ForceOption = False,
    forget: _ForgetOption = None,
    accept: _AcceptOption = None,
    manager_set: _ManagerSetOption = "",
    agent_set: _AgentSetOption = "",
    build: _BuildOption = False,
) -> None:
    """Install or upgrade the fleet, and add or remove clusters, according to the fleet file.

    The command checks the clusters and shows its plan before it changes anything. You can interrupt it and
    run it again. It needs kubectl and helm.

    An upgrade stops if it would close access. It changes one cluster at a time, and stops at a new incident.
    A cluster that is no longer in the file is drained and uninstalled, after you confirm. A cluster that is
    down is skipped. The command then exits with 1, unless you agree or a takeover has removed that cluster.

    If Argo CD or Flux deploys the pods, pass --stop-after identities. The command then removes a cluster from
    gtm's records and from etcd, and changes no pod.

    The command also repairs a changed etcd address, and brings sites back after `gtm takeover`.

    Example: gtm fleet apply -f fleet.yaml
    """
    options = FleetApplyOptions(
        timeout_s=duration_s("--timeout", timeout),
        ca_import_dir=import_keys,
        stop_after=stop_after,
        wait_for_ready=not no_wait,
        force=force,
        dry_run=dry_run,
        forgotten_clusters=frozenset(forget or ()),
        accepted_causes=frozenset(accept or ()),
    )
    fleet = await _load_fleet(file, manager_set, agent_set)
    if render:
        await _render(fleet, render, options, build=build)
        return
    if resources_out:
        _check_resources_out_path(resources_out, file)
    installation = await _check_and_show_plan(fleet, options)
    await check_minimum_version(installation)
    await check_closed_access(installation)
    builds = await _check_and_show_builds(installation) if build else []
    if dry_run:
        _fail_if_skipped(installation.down_clusters, "A real run would update only the other sites.")
        return
    _confirm_plan(installation, yes)
    await build_and_push(builds, print_progress)
    if options.wait_for_ready and installation.options.changes_workloads:
        await check_image_pulls(fleet, installation.clusters, print_progress, options.timeout_s)
    # `gtm status` must also find a fleet whose upgrade stops.
    save_fleet(_reachable_first(fleet, installation.down_clusters))
    await run_stages(installation)
    if resources_out and stop_after is not FleetApplyStage.SERVICES:
        _write_fleet_resources(installation, resources_out)
    await _finish(installation, file, skip_verify=skip_verify)
    if yes:  # A pipeline always passes --yes, so nobody has seen the question about the outage.
        _fail_if_skipped(installation.down_clusters, "Only the other sites were updated.")


async def _load_fleet(file: Path, manager_helm_set_flag: str, agent_helm_set_flag: str) -> FleetFile:
    fleet = await _with_set_flags(load_fleet_file(file), manager_helm_set_flag, agent_helm_set_flag)
    if errors := list(section_errors(fleet)):
        raise ConfigError(errors)
    return fleet


async def _finish(installation: Installation, file: Path, *, skip_verify: bool) -> None:
    stop_after, no_wait = installation.options.stop_after, not installation.options.wait_for_ready
    if installation.is_gitops:
        _show_next_commit(installation)
    elif stop_after and _is_synced(installation):
        print_progress("Next, run the command with `--render DIR` instead of --stop-after, and commit DIR.")
    elif stop_after or no_wait:
        print_progress(
            f"To finish, run the command again without {'--no-wait' if no_wait else '--stop-after'}."
        )
        if stop_after is FleetApplyStage.IDENTITIES:
            print_progress("If Argo CD or Flux deploys the pods, run it with `--render DIR` instead.")
    else:
        await _verify(installation, skip=skip_verify)
        _show_result(installation, file)


def _is_synced(installation: Installation) -> bool:
    return any(map(has_pods_without_release, installation.state_by_cluster.values()))


def _show_next_commit(installation: Installation) -> None:
    for member in installation.plan.removed_clusters:
        print_progress(f"Delete clusters/{member.name} from the rendered files.")
        if member.name in installation.state_by_removed_cluster:
            namespace = installation.fleet.namespace
            print_progress(f"After the sync, delete the namespace {namespace} in {member.name}. It has keys.")
    print_progress("Next, run `gtm fleet apply --render DIR`, and commit DIR.")


def _unexpectedly_down(down_clusters: DownClusters) -> str:
    """With a takeover, an operator has already declared a site lost."""
    return ", ".join(name for name, down in down_clusters.items() if not down.has_left_etcd)


def _fail_if_skipped(down_clusters: DownClusters, consequence: str) -> None:
    if names := _unexpectedly_down(down_clusters):
        raise InstallError(f"{names}: unreachable. {consequence}")


def _confirm_plan(installation: Installation, yes: bool) -> None:
    if not yes and (skipped := _unexpectedly_down(installation.down_clusters)):
        if not sys.stdin.isatty():
            raise InstallError(
                f"{skipped}: unreachable. Pass --yes to update the other sites. Nothing was changed."
            )
        confirm(f"Continue without {skipped}?", yes)
    leaving = (*installation.plan.removed_clusters, installation.plan.removed_machine)
    if removed := ", ".join(site.name for site in leaving if site):
        confirm(f"Remove {removed} from the fleet?", yes)


def _show_result(installation: Installation, file: Path) -> None:
    result = f"The fleet matches {file}. Try `gtm status` or `gtm dashboard`."
    if skipped := ", ".join(installation.down_clusters):
        result = f"The fleet matches {file}, except for {skipped}. Run the command again after the outage."
    for line in remaining_steps(installation) or [result]:
        print_progress(line)


def _reachable_first(fleet: FleetFile, down_clusters: DownClusters) -> FleetFile:
    """Connections try the clusters in order."""
    clusters = sorted(fleet.clusters, key=lambda spec: spec.name in down_clusters)
    return fleet.model_copy(update={"clusters": tuple(clusters)})


async def _render(fleet: FleetFile, directory: Path, options: FleetApplyOptions, *, build: bool) -> None:
    if options.forgotten_clusters:
        raise ConfigError(["--forget: --render changes no cluster; first run the command without --render"])
    if options.dry_run:
        raise ConfigError(["--render: cannot be combined with --dry-run; it changes no cluster"])
    if build:
        raise ConfigError(["--render: cannot be combined with --build; it only writes files"])
    down = await render_fleet(fleet, directory, print_progress)
    _fail_if_skipped(down, "Only the files of the other sites were updated.")


async def _check_and_show_builds(installation: Installation) -> list[ImageBuild]:
    builds = await plan_builds(installation.fleet, installation.clusters)
    for build in builds:
        print_progress(f"To build from {build.checkout}: {build.describe()}")
    return builds


async def _verify(installation: Installation, *, skip: bool) -> None:
    fleet, addresses = installation.fleet, installation.addresses
    if skip:
        for line in describe_delegation(fleet, addresses):
            print_progress(line)
        return
    async with installation.api.connect() as client:
        await verify_fleet(
            fleet,
            installation.clusters,
            addresses,
            client,
            print_progress,
            installation.options.timeout_s,
            installation.down_clusters,
        )


async def _check_and_show_plan(fleet: FleetFile, options: FleetApplyOptions) -> Installation:
    print_progress("Checking the clusters")
    down = await find_down_clusters(fleet)
    api = FleetApi(
        fleet=fleet,
        connect=partial(connect_fleet, _reachable_first(fleet, down)),
        track_drain=partial(ClusterDrainTracker, service_filter="", quiet=False),
        progress=print_progress,
        timeout_s=options.timeout_s,
        down_clusters=down,
    )
    installation = await inspect_fleet(fleet, options, api, print_progress, down)
    print_progress("Plan:")
    lines = describe_plan(installation.fleet, installation.state_by_cluster, installation.plan)
    if installation.is_gitops:
        lines = describe_removals(installation.pending_removals, installation.state_by_removed_cluster)
    for line in lines:
        print_progress(f"  {line}")
    for line in describe_layout(fleet):
        print_progress(line)
    if has_two_sites(fleet):
        services = await api.services_that_need_a_quorum() if installation.plan.is_fleet_live else []
        print_progress(describe_manual_failover(services))
    for warning in await plan_warnings(installation):
        print_progress(f"warning: {warning}")
    return installation


async def _with_set_flags(
    fleet: FleetFile, manager_helm_set_flag: str, agent_helm_set_flag: str
) -> FleetFile:
    merged = {
        "manager": merge_values(
            fleet.values.manager, await parse_set_flag("--manager-set", manager_helm_set_flag)
        ),
        "agent": merge_values(fleet.values.agent, await parse_set_flag("--agent-set", agent_helm_set_flag)),
    }
    try:
        values = ChartValues.model_validate(merged)
    except ValidationError as error:
        faults = explain_validation_error(error, ChartValues, {"manager": merged["manager"]})
        raise ConfigError([f"--manager-set: {fault}" for fault in faults]) from None
    return fleet.model_copy(update={"values": values})


def _check_resources_out_path(path: Path, fleet_file: Path) -> None:
    if not is_writable_file(path) or path.resolve() == fleet_file.resolve():
        raise ConfigError([f"--resources-out: {path} must be a writable file other than the fleet file"])


def _write_fleet_resources(installation: Installation, path: Path) -> None:
    resources = fleet_resources(installation.fleet, installation.addresses)
    path.write_text(dump_yaml_documents(resources), encoding="utf-8")
