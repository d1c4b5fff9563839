# SPDX-License-Identifier: Apache-2.0
"""`gtm version`: prints the version of this program without contacting a manager."""

import typer

from gtm import __version__


def version() -> None:
    """Print the version of this program.

    `gtm status` shows the version of a manager.

    Example: gtm version
    """
    typer.echo(__version__)
