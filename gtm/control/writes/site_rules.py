# SPDX-License-Identifier: Apache-2.0
"""Rejects a change that adds a rule about sites which gtm cannot enforce. Pure.

A gap that the stored resources already have stays a warning. So does a gap that only a site's removal opens.
"""

from collections.abc import Iterable

from gtm.model.document import Document
from gtm.policy.closed_access.report import as_finding, unaccepted
from gtm.policy.closed_access.site_rules import find_site_rule_gaps
from gtm.policy.finding import Finding, Severity
from gtm.policy.translate.document_set import build_document_set


def check_site_rules(stored: Iterable[Document], proposed: Iterable[Document]) -> list[Finding]:
    """Return an error for each gap that `proposed` adds to `stored`."""
    new = build_document_set(list(proposed))
    gaps = list(unaccepted(find_site_rule_gaps(new)))
    if not gaps:
        return []
    old = build_document_set(list(stored))
    removed_sites = old.all_clusters.keys() - new.all_clusters.keys()
    existing = {
        (gap.resource.key, gap.message) for gap in unaccepted(find_site_rule_gaps(old, removed_sites))
    }
    return [
        as_finding(gap, Severity.ERROR) for gap in gaps if (gap.resource.key, gap.message) not in existing
    ]
