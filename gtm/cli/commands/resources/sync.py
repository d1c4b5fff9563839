# SPDX-License-Identifier: Apache-2.0
"""`gtm sync`: runs gtm.sync, which copies resources from Kubernetes to the fleet."""

import asyncio
import signal
from pathlib import Path
from typing import Annotated

import typer

from gtm.cli.output import ApiAccess, api_command
from gtm.runtime.telemetry.log import configure_daemon_logging
from gtm.sync.controller import EXPORT_LABEL_SELECTOR, SyncController
from gtm.sync.kubernetes_client import open_cluster


@api_command
async def sync(
    access: ApiAccess,
    source: Annotated[
        str,
        typer.Option(
            "--source",
            metavar="CLUSTER",
            help="This Kubernetes cluster's name, which is recorded in its resources.",
        ),
    ],
    kubeconfig: Annotated[
        Path | None,
        typer.Option("--kubeconfig", metavar="FILE", help="The default is the pod's own credentials."),
    ] = None,
    *,
    selector: Annotated[
        str,
        typer.Option(
            "--selector",
            metavar="LABELS",
            help="The Istio and Gateway API objects to sync. Empty selects all.",
        ),
    ] = EXPORT_LABEL_SELECTOR,
) -> None:
    """Sync resources from a Kubernetes cluster to the fleet, until stopped.

    The command watches all of gtm's kinds, and Istio and Gateway API objects that match --selector. It
    writes the result to the status of each gtm object, HTTPRoute and GRPCRoute. Several clusters can sync the
    same manifests. The command does not change resources that were applied in another way.

    Example: gtm sync --source eu --kubeconfig ~/.kube/config
    """
    configure_daemon_logging(use_json=True)
    async with access.connect() as managers, open_cluster(kubeconfig) as cluster:
        controller = SyncController(
            cluster, managers, source, f"kubectl apply in cluster {source}", selector=selector
        )
        task = asyncio.create_task(controller.run())
        for signal_number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(signal_number, task.cancel)
        try:
            await task
        except asyncio.CancelledError:
            if not task.cancelled():
                raise
