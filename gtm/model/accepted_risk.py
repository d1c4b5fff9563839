# SPDX-License-Identifier: Apache-2.0
"""The record of a finding of `gtm doctor` that an operator has accepted."""

import msgspec

from gtm.model.ids import Sentence, UnixTime


class AcceptedRisk(msgspec.Struct, frozen=True, kw_only=True):
    """A finding that no longer makes `gtm doctor` fail."""

    name: str
    """The risk's name."""
    what: Sentence
    """The problem."""
    owner: str
    """The operator who accepted it."""
    reason: str
    """The reason that the operator gave."""
    accepted_s: UnixTime
    """The Unix time of the acceptance."""
