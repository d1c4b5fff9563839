# SPDX-License-Identifier: Apache-2.0
"""The exception hierarchy. Callers act on these classes and format them for display.

GtmError
├── ConfigError        an invalid file or resource (exit 2); lists every error
├── RecordError        one stored value is unreadable; only that record is rejected
├── StoreUnavailable   etcd is unreachable; callers keep the last known state and retry
│   └── NotSaved       the embedded store's disk rejected a write, which is in effect anyway
├── StaleWrite         a compare-and-swap failed; callers read again
├── FatalError         ends the process; every other error of a background task restarts that task
│   ├── ListenError    an address cannot be bound (exit 2)
│   └── TakenOver      a newer process has claimed this one's name (exit 1); in gtm.monitor.witness
├── GuardRefused       a safety check rejected a change, with its forecast (exit 3)
└── WireError          external input violates its protocol
"""

from collections.abc import Mapping, Sequence
from typing import Self


class GtmError(Exception):
    """Root of all errors that gtm raises on purpose."""

    by_resource: Mapping[str, str] | None = None
    """For a rejected deletion, why each resource blocks it. None if the error does not say."""

    def about(self, by_resource: Mapping[str, str] | None) -> Self:
        self.by_resource = by_resource
        return self


class ConfigError(GtmError):
    """Invalid operator input. `faults` holds one complete sentence per error, each with its path."""

    def __init__(self, faults: Sequence[str]) -> None:
        self.faults = tuple(faults)
        super().__init__("\n".join(self.faults))


class RecordError(GtmError):
    """A stored value that cannot be decoded. The message names the key and the reason."""


class StoreUnavailable(GtmError):
    """No etcd endpoint responds. The write either failed or has an unknown outcome."""


class NotSaved(StoreUnavailable):
    """A change is in effect, but the embedded store could not write it to disk yet."""


class StaleWrite(GtmError):
    """A transaction's compare failed because another client wrote first."""


class FatalError(GtmError):
    """An error that ends the process, even if a supervised task raises it."""


class ListenError(FatalError, OSError):
    """A server cannot bind its address. The message contains the address too."""

    def __init__(self, message: str, address: str = "") -> None:
        super().__init__(message)
        self.address = address


class GuardRefused(GtmError):
    """A safety check rejected a change. The message is its forecast."""


class WireError(GtmError):
    """External input that violates its protocol."""


class ErrorTrap:
    """Suppresses an exception in pure code, which cannot log, and keeps its description in `error`."""

    __slots__ = ("error",)

    def __init__(self) -> None:
        self.error = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        if not isinstance(error, Exception) or isinstance(error, FatalError):
            return False
        self.error = f"{type(error).__name__}: {error}"
        return True
