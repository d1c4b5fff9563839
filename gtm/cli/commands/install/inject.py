# SPDX-License-Identifier: Apache-2.0
"""`gtm inject`: prints manifests with the change that the admission webhook makes."""

import io
import json
import sys
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from gtm.cli.output import command, emit
from gtm.installer.cluster import run_program
from gtm.model.errors import ConfigError
from gtm.runtime.files.encoding import decode_text
from gtm.xds.injection.config import TEMPLATE_ANNOTATION, ClusterSidecarSettings
from gtm.xds.injection.manifests import inject_manifests


@command
async def inject(
    file: Annotated[
        str,
        typer.Option("--file", "-f", metavar="FILE", help="Kubernetes manifests, or - for standard input."),
    ],
    context: Annotated[
        str,
        typer.Option(metavar="NAME", help="The cluster's kubectl context. The default is the current one."),
    ] = "",
) -> None:
    """Print Kubernetes manifests with the sidecar added to each workload.

    The command reads the cluster's sidecar settings with kubectl, and changes nothing. The output is valid
    only for that cluster. Generate it again from the original after an upgrade or a CA rotation.

    Examples:

    gtm inject -f web.yaml --context eu > eu/web.yaml
    """
    text = _read_text(file)
    template = await _fetch_template(context)
    try:
        output, notes = inject_manifests(text, template)
    except ConfigError as error:
        raise ConfigError([f"{file}: {message}" for message in error.faults]) from error
    for note in notes:
        typer.echo(note, err=True)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8")  # Manifests are UTF-8, whatever the locale.
    emit(output)


def _read_text(file: str) -> str:
    try:
        return decode_text(sys.stdin.buffer.read() if file == "-" else Path(file).read_bytes())
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError([f"{file}: cannot be read as UTF-8 text: {error}"]) from error


async def _fetch_template(kube_context: str) -> ClusterSidecarSettings:
    arguments = ["kubectl", "get", "mutatingwebhookconfigurations"]
    output = await run_program(
        [*arguments, f"--context={kube_context}", "--output=json"], " ".join(arguments)
    )
    for configuration in json.loads(output)["items"]:
        if published := configuration["metadata"].get("annotations", {}).get(TEMPLATE_ANNOTATION):
            try:
                return msgspec.json.decode(published, type=ClusterSidecarSettings)
            except msgspec.DecodeError as error:
                raise ConfigError(
                    [f"{TEMPLATE_ANNOTATION}: {error}; use the agent's version of gtm"]
                ) from error
    raise ConfigError(["injection is not set up in this cluster; set injection.enabled in the agent's chart"])
