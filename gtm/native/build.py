# SPDX-License-Identifier: Apache-2.0
"""Builds the DNS loop: `python -m gtm.native.build`. Idempotent; needs a GNU C11 compiler.

The library is written next to its sources and named after their hash, so a process never loads a stale
build. Nothing is downloaded or installed.
"""

import hashlib
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from gtm.model.errors import GtmError
from gtm.runtime.files.atomic import replacing

PACKAGE = Path(__file__).parents[1]
FLAGS = ("-std=gnu11", "-O2", "-fPIC", "-fvisibility=hidden", "-fno-strict-aliasing", "-Wall", "-Wextra")


class NotBuilt(GtmError):
    """A C library is unavailable. The message says why, and the process falls back to Python."""


@dataclass(frozen=True, slots=True)
class NativeLibrary:
    """A shared object built from all C files in one directory."""

    directory: Path
    name: str

    def sources(self) -> list[Path]:
        return sorted(self.directory.glob("*.c"))

    def path(self) -> Path:
        """Return the library's path for the current sources, whether or not it is built."""
        digest = hashlib.sha256(f"{platform.machine()} {FLAGS}".encode())
        for path in (*self.sources(), *sorted(self.directory.glob("*.h"))):
            digest.update(path.name.encode() + path.read_bytes())
        return self.directory / f"{self.name}-{digest.hexdigest()[:16]}.so"

    def compile(
        self,
        output_path: Path,
        extra_sources: Sequence[Path] = (),
        all_compiler_flags: Sequence[str] = (*FLAGS, "-shared"),
    ) -> None:
        """Compile the sources and `extra_sources` into `output_path`.

        Raises NotBuilt with the compiler's output.
        """
        command = [find_compiler(), *all_compiler_flags, f"-I{self.directory}", "-o", str(output_path)]
        process = subprocess.run(
            [*command, *map(str, (*self.sources(), *extra_sources))],
            capture_output=True,
            text=True,
            check=False,
        )
        if process.returncode:
            raise NotBuilt(f"the C compiler failed: {process.stderr.strip()[-2000:]}")

    def build(self) -> bool:
        """Build the library if it is missing, and return whether it was. Raises NotBuilt."""
        target = self.path()
        if target.exists():
            return False
        try:
            with replacing(target, f"build-{os.getpid()}.tmp") as temporary:
                self.compile(temporary)
        except OSError as error:
            raise NotBuilt(
                f"{self.directory}: {error.strerror or error}; build as the user who installed gtm"
            ) from error
        for stale in self.directory.glob(f"{self.name}-*.so"):
            if stale != target:
                stale.unlink(missing_ok=True)
        return True


DNS_LOOP = NativeLibrary(PACKAGE / "dns" / "native", "loop")


def find_compiler() -> str:
    """Return the path of a C compiler: `CC`, or else cc, gcc or clang. Raises NotBuilt."""
    for name in (os.environ.get("CC", ""), "cc", "gcc", "clang"):
        path = shutil.which(name) if name else None
        if path is not None:
            return path
    raise NotBuilt("no C compiler found; install one (Debian: gcc libc6-dev), or use the Python fallback")


def main() -> int:
    """Run the command. Returns 0 even without a compiler, because the library is optional."""
    try:
        text = "built the C library" if DNS_LOOP.build() else "the C library is up to date"
    except NotBuilt as error:
        text = f"the C library was not built: {error}"
    sys.stdout.write(text + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
