# SPDX-License-Identifier: Apache-2.0
"""Routes to hosts and subsets that no document defines. Pure; owns how grave that is, never finds them.

Rules warn of them: documents arrive in any order, and an error refuses a change. Where all documents are
there they are errors, as istioctl's IST0101. Copies that reach nobody fail no caller, and stay warnings.
"""

import re
from collections.abc import Iterable
from dataclasses import replace

from gtm.policy.finding import Finding, Severity, gravest_first

_DESTINATION = re.compile(r"\.route\[\d+\]\.destination\.|\.backendRefs\[\d+\]")
_UNDEFINED = re.compile(r"names no GlobalService|no DestinationRule defines subset")


def with_dead_ends_as_errors(findings: Iterable[Finding]) -> list[Finding]:
    """The findings of documents to which no more will come, errors first."""
    return gravest_first(
        replace(each, severity=Severity.ERROR) if _is_dead_end(each) else each for each in findings
    )


def _is_dead_end(finding: Finding) -> bool:
    return bool(_DESTINATION.search(finding.path) and _UNDEFINED.search(finding.message))
