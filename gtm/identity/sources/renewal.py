# SPDX-License-Identifier: Apache-2.0
"""Renews SVIDs from the built-in CA at half of their lifetime, for small installations.

Keys are written only to the requested directories. Not needed with SPIRE or cert-manager.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import structlog

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.operations import IdentityRequest, issue_request
from gtm.identity.sources.svid_files import IdentityFiles
from gtm.model.errors import ConfigError
from gtm.runtime.retry import Backoff

log = structlog.get_logger()

MIN_WAIT_S = 0.2
MAX_WAIT_S = 3600.0
RETRY_S = 1.0
MAX_RETRY_S = 60.0


@dataclass(frozen=True, slots=True)
class RenewalResult:
    """The result of one renewal pass: issued SVIDs, errors, and seconds until the next renewal."""

    renewed_requests: tuple[IdentityRequest, ...]
    errors: tuple[str, ...]
    next_due_in_s: float


def renew_due(ca_directory: Path, requests: Sequence[IdentityRequest]) -> RenewalResult:
    """Reissue each SVID that is missing, invalid, past half of its lifetime or has the wrong SPIFFE ID."""
    authority: Authority | None = None
    issued: list[IdentityRequest] = []
    errors: list[str] = []
    waits = [MAX_WAIT_S]
    for request in requests:
        due_in_s = _due_in_s(request)
        if due_in_s <= 0:
            try:
                authority = authority or Authority.open(ca_directory)
                svid = issue_request(authority, request)
            except ConfigError as error:
                errors += error.faults
                continue
            issued.append(request)
            due_in_s = (svid.not_after - datetime.now(UTC)).total_seconds() / 2
        waits.append(due_in_s)
    return RenewalResult(tuple(issued), tuple(errors), max(min(waits), MIN_WAIT_S))


async def renew_identities(
    ca_directory: Path,
    requests: Sequence[IdentityRequest],
    *,
    on_renewed: Callable[[IdentityRequest], None] = lambda _: None,
) -> None:
    """Renew the requested SVIDs until cancelled.

    Failures, such as a full disk or wrong permissions, are logged and retried with jittered backoff of up to
    a minute. They do not block the other SVIDs.
    """
    backoff = Backoff(RETRY_S, MAX_RETRY_S)
    while True:
        renewed = await asyncio.to_thread(renew_due, ca_directory, requests)
        for request in renewed.renewed_requests:
            log.info(
                "identity_renewed", spiffe_id=str(request.spiffe_id), folder=str(request.output_directory)
            )
            on_renewed(request)
        wait_s = renewed.next_due_in_s
        if renewed.errors:
            wait_s = min(wait_s, backoff.next_s())
            log.error("identity_renewal_failed", faults=renewed.errors, retry_s=round(wait_s, 1))
        else:
            backoff.reset()
        await asyncio.sleep(wait_s)


def _due_in_s(request: IdentityRequest) -> float:
    try:
        identity = IdentityFiles(request.output_directory).load()
    except ConfigError:
        return 0.0
    if identity.spiffe_id != request.spiffe_id:
        return 0.0
    return identity.half_life_left_s(datetime.now(UTC))
