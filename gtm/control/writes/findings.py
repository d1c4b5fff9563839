# SPDX-License-Identifier: Apache-2.0
"""Collects the findings of a set of resources. Pure.

`gtm analyze` runs this offline, so it must not import the planner or the store.
"""

from collections.abc import Mapping, Sequence

from gtm.dns.tools.check_zone import document_findings
from gtm.model.document import Document
from gtm.model.ids import DocumentKey
from gtm.policy.analysis import rules
from gtm.policy.finding import Finding
from gtm.xds.translator.patch_findings import patch_findings


def findings_of(
    documents: Sequence[Document],
    create_revisions: Mapping[DocumentKey, int],
    *,
    load_findings: Sequence[Finding] = (),
    changed_documents: Sequence[Document] | None = None,
) -> list[Finding]:
    """Return `load_findings`, followed by the findings that need only the resources.

    Parsing a zone is slow, so only the zones in `changed_documents` are checked, or all zones if
    `changed_documents` is None.
    """
    findings = [*load_findings, *rules.analyze(documents, create_revisions)]
    findings += document_findings(documents if changed_documents is None else changed_documents, findings)
    return [*findings, *patch_findings(documents, create_revisions)]
