# SPDX-License-Identifier: Apache-2.0
"""Routes to hosts and subsets that no document defines. Pure; owns how grave that is, never finds them.

Rules warn of them: documents arrive in any order, and an error refuses a change. Where all documents are
there they are errors, as istioctl's IST0101. Copies that reach nobody fail no caller, and stay warnings.
"""

from collections.abc import Iterable
from dataclasses import replace

from gtm.model.document import Document
from gtm.policy.finding import Finding, Severity, gravest_first


def undefined(
    document: Document, path: str, message: str, hint: str = "", *, copies: bool = False
) -> Finding:
    """The warning of a destination that no document defines: a dead end, unless only `copies` go there."""
    return Finding(
        severity=Severity.WARNING,
        document=str(document.key),
        path=path,
        message=message,
        hint=hint,
        dead_end=not copies,
    )


def with_dead_ends_as_errors(findings: Iterable[Finding]) -> list[Finding]:
    """The findings of documents to which no more will come, errors first."""
    return gravest_first(
        replace(each, severity=Severity.ERROR) if each.dead_end else each for each in findings
    )
