# SPDX-License-Identifier: Apache-2.0
"""Defines `Problem`: something that is wrong with a process or the fleet, and how to fix it.

A problem stays a value until a log, a heartbeat, an incident or a response needs its text. A problem at a
field of a resource is a `gtm.policy.finding.Finding` instead.
"""

import msgspec


class Problem(msgspec.Struct, frozen=True, order=True):
    """Decisions read the kind and the subject. Only people read the message and the fix."""

    message: str
    """What is wrong."""
    fix: str = ""
    """What to do, if the code that found the problem knows."""
    kind: str = ""
    """A rule of `gtm doctor`, or a `gtm.model.process_alert.AlertKind`."""
    subject: str = ""
    """The file, resource or server that has the problem. Each kind defines its subject."""

    def __str__(self) -> str:
        return f"{self.message}; {self.fix}" if self.fix else self.message
