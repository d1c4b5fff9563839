# SPDX-License-Identifier: Apache-2.0
"""The errors that a process reports about itself. Decisions read the kind and the subject, not the text."""

from enum import StrEnum
from typing import Self


class AlertKind(StrEnum):
    ETCD_FULL = "etcd-full"
    """etcd rejects writes, as opposed to running out of space soon."""
    FILE_REJECTED = "file-rejected"
    """The subject is the path of an invalid resource file."""
    FILE_HELD = "file-held"
    """The subject is the path of a resource file that removes too many DNS names."""
    GEOIP_FILE = "geoip-file"
    """The GeoIP file is unusable, as opposed to its reader."""
    KUBERNETES = "kubernetes"
    """An agent cannot follow its cluster's objects."""
    NAME_SERVERS_DIFFER = "name-servers-differ"
    """The subject is the service."""
    SECONDARY = "secondary"
    """The subject is the address of a failing secondary DNS server."""
    OUTAGE = "outage"
    """A plan or a configuration is not in effect. The subject is the invalid resource, if one is known."""
    OTHER = "other"


class ProcessAlert(str):
    """A message with its kind and subject. Store `str(alert)`: msgspec encodes no subclass of str."""

    kind: AlertKind
    subject: str

    def __new__(cls, text: str, kind: AlertKind = AlertKind.OTHER, subject: str = "") -> Self:
        alert = super().__new__(cls, text)
        alert.kind, alert.subject = kind, subject
        return alert


def as_alert(text: str) -> ProcessAlert:
    """Return an error of this process. A plain string has no particular kind."""
    return text if isinstance(text, ProcessAlert) else ProcessAlert(text)


def stored_alert(text: str, kind: str) -> ProcessAlert:
    """Return an alert in a heartbeat. A newer release may know more kinds."""
    return ProcessAlert(text, next((each for each in AlertKind if each == kind), AlertKind.OTHER))
