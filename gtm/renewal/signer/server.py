# SPDX-License-Identifier: Apache-2.0
"""The signer. It reads its CAs for each request, so no change to them needs a restart."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import msgspec
import structlog

from gtm.identity.ca.authority import Authority
from gtm.identity.ca.certificates import BACKDATE_S
from gtm.identity.ca.renewal_list import key_fingerprint, listed_certificates
from gtm.model.errors import GtmError
from gtm.renewal.signer.protocol import (
    TIMEOUT_S,
    Renewal,
    RenewalRequest,
    RenewalResponse,
    encode_line,
    signed_content,
)
from gtm.settings.address import ListenAddress

log = structlog.get_logger()

_MAX_REQUEST_BYTES = 1024


async def start_signer(directory: Path, address: ListenAddress) -> asyncio.Server:
    """Serve the CAs in the subdirectories of `directory`. Raises OSError."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, ValueError, RecursionError, msgspec.DecodeError):
            async with asyncio.timeout(TIMEOUT_S):
                line = await reader.readline()
            writer.write(encode_line(msgspec.structs.replace(_respond(directory, line), now_s=time.time())))

    trust_domains = [ca.trust_domain for ca in _open_cas(directory, [])]
    server = await asyncio.start_server(handle, address.interface, address.port, limit=_MAX_REQUEST_BYTES)
    log.info("signer_started", listen=address, trust_domains=trust_domains)
    return server


def _open_cas(directory: Path, errors: list[str]) -> Iterator[Authority]:
    for path in sorted(directory.iterdir()):
        if path.is_dir() and not path.name.startswith(".") and path.name != "lost+found":
            try:
                yield Authority.open(path)
            except GtmError as error:
                log.warning("signer_ca_unreadable", reason=str(error))
                errors.append(str(error))


def _respond(directory: Path, line: bytes) -> RenewalResponse:
    request = msgspec.json.decode(line, type=RenewalRequest)
    errors: list[str] = []
    for ca in _open_cas(directory, errors):
        if ca.trust_domain == request.trust_domain:
            try:
                renewal = msgspec.json.encode(_renew(ca, request))
                return RenewalResponse(renewal, ca.sign_response(signed_content(line, renewal)))
            except (GtmError, OSError) as error:
                errors.append(str(error))
    return RenewalResponse(error="; ".join(errors) or "it has no CA for this trust domain")


def _renew(ca: Authority, request: RenewalRequest) -> Renewal:
    ca.may_advance_rotation = time.time() <= request.earliest_clock_s + BACKDATE_S
    chain_pem = b""
    for _, listed in listed_certificates(ca.directory):
        if key_fingerprint(listed) == request.key_fingerprint:
            chain_pem = ca.renew(listed)
            break
    return Renewal(chain_pem, ca.bundle().pem(), time.time(), ca.is_rotation_step_due())
