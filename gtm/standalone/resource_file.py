# SPDX-License-Identifier: Apache-2.0
"""Reads the resource file of `gtm up` as text, and explains why a file cannot be read."""

import stat
from pathlib import Path

from gtm.model.errors import ConfigError
from gtm.runtime.files.encoding import decode_text
from gtm.settings.yaml_parser import MAX_BYTES


def read_resource_file(path: Path) -> str:
    """Return the file's text. Raises ConfigError."""
    try:
        if not stat.S_ISREG(path.stat().st_mode):
            raise ConfigError(["is not a regular file; put all resources into one file"])
        with path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
        if len(data) > MAX_BYTES:
            raise ConfigError([f"is larger than {MAX_BYTES} bytes"])
        return decode_text(data)
    except FileNotFoundError as error:
        raise ConfigError(["does not exist; `gtm init` writes a starter file"]) from error
    except OSError as error:
        raise ConfigError([f"cannot be read: {error.strerror}"]) from error
    except UnicodeDecodeError as error:
        line = data[: error.start].count(b"\n") + 1
        raise ConfigError([f"line {line} is not UTF-8 text; save the file as UTF-8"]) from error
