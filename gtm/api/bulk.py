# SPDX-License-Identifier: Apache-2.0
"""The parts of the protocol for bulk changes that a client needs. `gtm.api.http.progress` is the server."""

from collections.abc import Mapping

from gtm.model.errors import ConfigError, GtmError, GuardRefused, StaleWrite, StoreUnavailable

MAX_BACKUP_BYTES = 256 << 20
PERCENT = 100


def raise_late_error(body: Mapping[str, object]) -> None:
    """Raise the error that a response reports after its progress, if there is one."""
    error = body.get("error")
    if not isinstance(error, dict):
        return
    code = error["code"]
    messages = error["faults"]
    if code in ("invalid", "too-large"):
        raise ConfigError(messages)
    error_types = {"refused": GuardRefused, "stale": StaleWrite, "unavailable": StoreUnavailable}
    raise error_types.get(code, GtmError)("; ".join(messages))
