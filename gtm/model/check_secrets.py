# SPDX-License-Identifier: Apache-2.0
"""Decides which secret files a namespace's health checks may send. Pure.

A namespace owns the directory of its name in `checks.secrets_dir`. A `caFile` has no owner, because it holds
no secret and is never sent.
"""

from typing import NamedTuple

from gtm.model.document.health_check import HealthCheck

PLAINTEXT_FIX = "write `protocol: HTTPS`, or `protocol: HTTP` if plaintext is intended"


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
    """Return the files that `check` sends or authenticates with, and `namespace` does not own."""
    names = [header.value_file for header in (check.headers if check else ())]
    if check and check.tls:
        names += dict.fromkeys((check.tls.cert_file, check.tls.key_file))
    return [ForeignSecret(namespace, name) for name in names if name and not name.startswith(f"{namespace}/")]
