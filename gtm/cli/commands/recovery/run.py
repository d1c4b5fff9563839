# SPDX-License-Identifier: Apache-2.0
"""The options of `gtm recovery run`, `resume` and `abort`."""

import uuid
from typing import Annotated

import typer

from gtm.cli.commands.recovery.selection import Selection
from gtm.cli.commands.recovery.submission import Submission
from gtm.cli.commands.traffic.overrides import ReasonOption
from gtm.cli.completion import complete_cluster
from gtm.cli.names import NamespaceOption
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, duration_s
from gtm.model.errors import ConfigError
from gtm.recovery.plans.run.messages import RecoveryRequest

_PLANS = typer.Argument(metavar="PLAN...", help="RecoveryPlans, as NAME or NAMESPACE/NAME.")
_To = Annotated[
    str,
    typer.Option("--to", metavar="CLUSTER", autocompletion=complete_cluster, help="The cluster to move to."),
]
_All = Annotated[
    bool,
    typer.Option("--all", help="Run every plan that leads to the cluster, and away from --fenced if given."),
]
_Fenced = Annotated[
    list[str] | None,
    typer.Option(
        "--fenced",
        metavar="CLUSTER",
        autocompletion=complete_cluster,
        help="State that this cluster's databases take no writes, also after a reboot. Can be repeated.",
    ),
]
_AcceptLoss = Annotated[
    bool,
    typer.Option(
        "--accept-data-loss", help="Accept a loss that is unknown or above the objective. --yes does not."
    ),
]
_SkipStep = Annotated[
    bool, typer.Option("--skip-step", help="Skip the failed hook or move, because you have done its work.")
]
_Timeout = Annotated[
    str | None,
    typer.Option(
        "--timeout",
        metavar="DURATION",
        help="The limit on each wait for a cluster or a manager. The default is 2m.",
    ),
]
_DryRun = Annotated[
    bool, typer.Option("--dry-run", help="Show the steps, but run no hook and change nothing.")
]
_Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
_Force = Annotated[
    bool,
    typer.Option(
        "--force",
        help="Ignore the override lock, wait periods and missing capacity, and take over although the lost "
        "site responds. Requires --reason. It replaces neither --fenced nor a passed check.",
    ),
]


@api_command
async def run(
    access: ApiAccess,
    plans: Annotated[list[str] | None, _PLANS] = None,
    to: _To = "",
    all_plans: _All = False,
    fenced: _Fenced = None,
    accept_data_loss: _AcceptLoss = False,
    timeout: _Timeout = None,
    reason: ReasonOption = "",
    dry_run: _DryRun = False,
    yes: _Yes = False,
    force: _Force = False,
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Move applications to another cluster. The managers run the plans, so they outlive this command.

    With --fenced, gtm first takes over if etcd has lost its quorum, and needs nothing from the fenced site.
    Several plans run at the same time. Exits with 3 if a safety check or a `check` hook rejects a run or a
    data loss is not accepted, and with 1 if a later step fails.

    Examples:

    gtm recovery run shop --to us

    gtm recovery run --all --to us --fenced eu
    """
    if bool(plans) == all_plans or not to:
        raise ConfigError(["pass --to CLUSTER, and either the names of plans or --all"])
    if accept_data_loss and not fenced:
        raise ConfigError(["--accept-data-loss needs --fenced, because a planned run loses no data"])
    request = RecoveryRequest(
        request_id=uuid.uuid4().hex,
        to=to,
        fenced=tuple(fenced or ()),
        accept_data_loss=accept_data_loss,
        timeout_s=_timeout_s(timeout),
        reason=reason,
        force=force,
        dry_run=dry_run,
    )
    await Submission(access, Selection(plans or (), namespace), request, output, assume_yes=yes).run()


@api_command
async def resume(
    access: ApiAccess,
    plans: Annotated[list[str], _PLANS],
    fenced: _Fenced = None,
    accept_data_loss: _AcceptLoss = False,
    skip_step: _SkipStep = False,
    timeout: _Timeout = None,
    reason: ReasonOption = "",
    dry_run: _DryRun = False,
    yes: _Yes = False,
    force: _Force = False,
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Continue a stopped run by repeating its failed step, or follow a running one.

    Examples: gtm recovery resume shop; gtm recovery resume shop --fenced eu
    """
    request = RecoveryRequest(
        request_id=uuid.uuid4().hex,
        action="resume",
        fenced=tuple(fenced or ()),
        accept_data_loss=accept_data_loss,
        skip_step=skip_step,
        timeout_s=_timeout_s(timeout),
        reason=reason,
        force=force,
        dry_run=dry_run,
    )
    await Submission(access, Selection(plans, namespace), request, output, assume_yes=yes).run()


@api_command
async def abort(
    access: ApiAccess,
    plans: Annotated[list[str], _PLANS],
    fenced: _Fenced = None,
    reason: ReasonOption = "",
    dry_run: _DryRun = False,
    yes: _Yes = False,
    force: _Force = False,
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """End an unfinished run, and reopen the cluster that it has closed. No hook is undone.

    Once `promote` has started, the target must be fenced.

    Examples: gtm recovery abort shop; gtm recovery abort shop --fenced us
    """
    request = RecoveryRequest(
        request_id=uuid.uuid4().hex,
        action="abort",
        fenced=tuple(fenced or ()),
        reason=reason,
        force=force,
        dry_run=dry_run,
    )
    await Submission(access, Selection(plans, namespace), request, output, assume_yes=yes).run()


def _timeout_s(text: str | None) -> float | None:
    seconds = None if text is None else duration_s("--timeout", text)
    if seconds is not None and not 0 < seconds <= 86_400:
        raise ConfigError(["--timeout: must be above zero and at most 24h"])
    return seconds
