# SPDX-License-Identifier: Apache-2.0
"""Finds the health checks that send a secret in plaintext although their authors did not ask for HTTP."""

from collections.abc import Iterator

from gtm.model.check_secrets import PLAINTEXT_FIX
from gtm.model.document import GlobalService
from gtm.model.document.health_check import HealthCheck
from gtm.policy.finding import Finding, Severity, finding_on
from gtm.policy.translate.document_set import DocumentSet


def plaintext_secrets(resources: DocumentSet) -> Iterator[Finding]:
    """Reports a health check that has a `valueFile` header and no `protocol`."""
    for service in resources.services:
        for name, check in service.spec.checks.items():
            if check.leaks_by_default:
                yield plaintext_finding(Severity.WARNING, service, name, check)


def plaintext_finding(severity: Severity, service: GlobalService, name: str, check: HealthCheck) -> Finding:
    return finding_on(
        severity,
        service,
        f"spec.{service.spec.check_path(name)}.protocol",
        f"the check sends the secret in {', '.join(check.plaintext_secret_files)} in plaintext",
        PLAINTEXT_FIX,
    )
