# SPDX-License-Identifier: Apache-2.0
"""`gtm examples`: copy the example files out of the package."""

from pathlib import Path
from typing import Annotated

import typer

from gtm.cli.output import emit, sync_command
from gtm.model.errors import ConfigError
from gtm.runtime import bundled


@sync_command
def examples(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="A new or empty directory.")],
) -> None:
    """Write the drill scenarios, systemd units and monitoring files to a directory.

    Example: gtm examples examples
    """
    sources = {name: bundled.bundled_file_path(source) for name, source in bundled.EXAMPLES.items()}
    if not all(source.is_dir() for source in sources.values()):
        raise ConfigError(["this build of gtm has no examples; install gtm from a complete checkout"])
    try:
        if directory.exists() and any(directory.iterdir()):
            raise ConfigError([f"{directory}: isn't empty; choose a new directory"])
        for name, source in sources.items():
            (directory / name).mkdir(parents=True)
            # Copy only the contents: the files of a read-only installation must become editable.
            for file in filter(Path.is_file, source.iterdir()):
                (directory / name / file.name).write_bytes(file.read_bytes())
            emit(f"{directory / name}\n")
    except OSError as error:
        raise ConfigError([f"{directory}: {error.strerror or error}"]) from error
