# SPDX-License-Identifier: Apache-2.0
"""Decides which secret files a namespace's health checks may send. Pure.

A namespace owns the directory of its name in `checks.secrets_dir`. A `caFile` has no owner, because it holds
no secret and is never sent.
"""

from typing import NamedTuple

from gtm.model.document.health_check import HealthCheck


class ForeignSecret(NamedTuple):
    """A file that a namespace's check sends, although it is outside that namespace's directory."""

    namespace: str
    file_name: str

    @property
    def problem(self) -> str:
        return f"secret file {self.file_name} does not belong to namespace {self.namespace}"

    @property
    def fix(self) -> str:
        own_name = f"{self.namespace}/{self.file_name.rpartition('/')[2]}"
        return f"name {own_name}, and have the operator put the secret there in checks.secrets_dir"


def foreign_secrets(namespace: str, check: HealthCheck | None) -> list[ForeignSecret]:
    """Return the files that `check` sends and `namespace` does not own."""
    return [
        ForeignSecret(namespace, header.value_file)
        for header in (check.headers if check else ())
        if header.value_file and not header.value_file.startswith(f"{namespace}/")
    ]
