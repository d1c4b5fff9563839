# SPDX-License-Identifier: Apache-2.0
"""The part of a dry run's response that tells `gtm sync` which edits to hold."""

from msgspec import Struct

from gtm.model.ids import DocumentName, FailedSafetyCheck


class HeldEdit(Struct):
    """Edits that remove too many DNS names, or a zone's last names."""

    digest: str
    """The value of `confirm` that allows these edits."""
    reason: FailedSafetyCheck
    """What the edits remove."""
    resources: list[DocumentName]
    """The edited resources that can remove names."""
