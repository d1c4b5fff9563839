# SPDX-License-Identifier: Apache-2.0
"""Defines a failed request: an error, a response with one of the `failureStatuses`, or a hang. Pure."""

from collections.abc import Mapping

from msgspec.structs import replace

from gtm.model.document.gray_failure import GrayFailurePart
from gtm.model.impairment import Impairment, Symptom
from gtm.model.signals import HANG_WINDOW_S, UNANSWERED_MS, Signal, WaitCause


def count_failures(
    signals: Mapping[str, Signal], settings: GrayFailurePart, impairments: Mapping[str, Impairment]
) -> dict[str, Signal]:
    """Return each cluster's signal with all its failed requests in `errors`."""
    waiting = {
        name
        for name, signal in signals.items()
        if 2 * signal.unanswered > settings.error_rate * signal.attempts
    }
    counted = {}
    for name, signal in signals.items():
        if signal.hung > signal.errors and _hangs(signal, impairments.get(name), is_alone=waiting == {name}):
            signal = _with_hangs(signal)
        counted[name] = signal.without_failed_latency().with_failure_statuses(settings.failing_4xx)
    return counted


def _hangs(signal: Signal, impairment: Impairment | None, *, is_alone: bool) -> bool:
    """Return whether unanswered requests hang. `is_alone` means that no other cluster has any."""
    if signal.wait_cause is None:
        return False
    # A shift changes the request rate, from which the agent infers the cause.
    if is_alone and impairment and impairment.percent < 100 and impairment.evidence.symptom is Symptom.ERRORS:
        return True
    is_unusual = is_alone and (signal.usual_latency_ms or UNANSWERED_MS) < UNANSWERED_MS
    return signal.window_s >= HANG_WINDOW_S and (
        signal.wait_cause is WaitCause.HANG or (signal.wait_cause is WaitCause.UNKNOWN and is_unusual)
    )


def _with_hangs(signal: Signal) -> Signal:
    """An attempt that times out is in both counts. Agents do not count hangs by class of callers."""
    subsets = {name: _with_hangs(subset) for name, subset in signal.subsets.items()}
    errors = min(signal.attempts, max(signal.errors, signal.hung))
    return replace(signal, errors=errors, errors_subsided=False, callers={}, subsets=subsets)
