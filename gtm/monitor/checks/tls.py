# SPDX-License-Identifier: Apache-2.0
"""TLS for checks: shared contexts, certificate expiry, and session resumption for a busy process."""

import math
import ssl
import time
from collections.abc import Callable
from enum import IntEnum
from functools import lru_cache
from random import SystemRandom

from gtm.model.document.health_check import HealthCheck, HealthCheckTls, pem_certificates
from gtm.model.syntax.quantity import render_duration
from gtm.monitor.checks.connection import Connection
from gtm.monitor.checks.secret_files import KeyPair, SecretFiles
from gtm.monitor.checks.target import CheckFailedError, LocalCheckError
from gtm.monitor.checks.tls_chain import ServerChain, peer_chain

MAX_SESSION_AGE_S = 120.0
"""How long a resumed session can hide a replaced certificate."""
_RETRY_CHEAPER_OFFER_S = 600.0
_EXPIRED = 10
_VERIFY_FAILURES = {
    9: "certificate not yet valid",
    _EXPIRED: "certificate expired",
    62: "certificate does not match the host name",
    64: "certificate does not match the address",
}
"""By OpenSSL's X509_V_ERR code."""


class TlsVersionAndCurveOffer(IntEnum):
    """What the client offers in a handshake, from the cheapest to the most compatible."""

    TLS12_P256 = 0
    """Only TLS 1.2 resumes a session without a key exchange."""
    P256 = 1
    SYSTEM_DEFAULT = 2


class TlsClient:
    """The TLS state of one address. `on_chain` gets each full handshake's chain and server name."""

    def __init__(
        self,
        check: HealthCheck,
        default_server_name: str,
        secrets: SecretFiles | None = None,
        on_chain: Callable[[ServerChain | None, str], None] = lambda *_: None,
    ) -> None:
        self._on_chain = on_chain
        self._secrets = secrets or SecretFiles(None)
        self._settings = check.tls or HealthCheckTls()
        self._alpn = {"GRPC": "h2", "HTTPS": "http/1.1"}.get(check.protocol)
        self._server_name = self._settings.server_name or default_server_name
        self._cheapest_offer = _cheapest_offer(check)
        self._ca = self._settings.ca
        self._key_pair: KeyPair | None = None
        self._offer = self._cheapest_offer
        self._offer_until = 0.0
        self._session: tuple[ssl.SSLContext, ssl.SSLSession] | None = None
        self._session_until = 0.0
        self._unsaved: ssl.SSLObject | None = None
        self._chain: ServerChain | None = None
        self._recheck_at_s = math.inf
        """The Unix time at which the chain becomes overdue or expires, unless it has been replaced."""

    def read_files(self) -> None:
        """Call this before each check. Raises LocalCheckError."""
        if self._settings.ca_file:
            self._ca = self._secrets.read_ca(self._settings.ca_file)
        if self._settings.cert_file and self._settings.key_file:
            self._key_pair = self._secrets.read_key_pair(self._settings.cert_file, self._settings.key_file)

    def offers(self, *, is_handshake_rate_high: bool) -> list[TlsVersionAndCurveOffer]:
        """Return the offers to try in turn. A process that is not busy makes only ordinary handshakes."""
        if not is_handshake_rate_high:
            return [TlsVersionAndCurveOffer.SYSTEM_DEFAULT]
        first = self._offer if time.monotonic() < self._offer_until else self._cheapest_offer
        return [offer for offer in TlsVersionAndCurveOffer if offer >= first]

    async def handshake(
        self, connection: Connection, offer: TlsVersionAndCurveOffer, *, is_handshake_rate_high: bool
    ) -> None:
        """Start TLS and check the certificate. Raises OSError, CheckFailedError or LocalCheckError."""
        context = _context(self._ca, self._settings.insecure_skip_verify, self._alpn, offer, self._key_pair)
        saved_session, self._session = self._session, None
        now = time.monotonic()
        if not (saved_session and saved_session[0] is context and self._is_fresh()):
            saved_session = None
        try:
            tls = await connection.start_tls(
                context, self._server_name.rstrip("."), saved_session and saved_session[1]
            )
        except ssl.SSLCertVerificationError as error:
            # A failed handshake shows no chain. If it has expired, it is presumably still the last one.
            self._on_chain(self._chain if error.verify_code == _EXPIRED else None, self._server_name)
            reason = _VERIFY_FAILURES.get(error.verify_code)
            raise CheckFailedError(reason or f"certificate not trusted: {error.verify_message}") from None
        if is_handshake_rate_high and (offer != self._offer or now >= self._offer_until):
            self._offer = offer
            self._offer_until = now + _RETRY_CHEAPER_OFFER_S
        if tls.session_reused:
            self._session = saved_session
            return
        self._inspect(peer_chain(tls))
        self._unsaved = tls if is_handshake_rate_high else None

    def _is_fresh(self) -> bool:
        """Return whether a check may still rely on the certificate of the last full handshake."""
        return (
            time.monotonic() < self._session_until
            and time.time() < self._recheck_at_s
            and not self.min_validity_failure()
        )

    def save_session(self) -> None:
        """Call this after the response, because TLS 1.3 sends its session tickets after the handshake."""
        tls, self._unsaved = self._unsaved, None
        if tls is not None and (session := tls.session) is not None:
            self._session = tls.context, session
            # The random age spreads the full handshakes of addresses that started together.
            self._session_until = time.monotonic() + MAX_SESSION_AGE_S * SystemRandom().uniform(0.5, 1)

    def is_certificate_expired(self) -> bool | None:
        """Return None if the server has presented no certificate, or one that is not valid yet."""
        if self._chain is None or time.time() < self._chain.leaf.dates.from_s:
            return None
        return time.time() >= self._chain.leaf.dates.until_s

    def min_validity_failure(self) -> str | None:
        """Return the failure reason if the last certificate expires within `minValidity`.

        The handshake accepts such a certificate, so that the request can show whether the server works.
        """
        margin_s = self._settings.min_validity
        if margin_s is None or self._chain is None or self._chain.leaf.dates.until_s - time.time() > margin_s:
            return None
        return f"certificate expires within {render_duration(margin_s)}"

    def _inspect(self, chain: ServerChain | None) -> None:
        """Record the chain of a full handshake. Raises CheckFailedError."""
        self._chain, now_s = chain, time.time()
        self._on_chain(chain, self._server_name)
        self._recheck_at_s = chain.next_change_s(now_s) if chain else math.inf
        if self._settings.min_validity is not None:
            if chain is None:
                raise CheckFailedError("certificate is malformed")
            if chain.leaf.dates.until_s <= now_s:
                raise CheckFailedError(_VERIFY_FAILURES[_EXPIRED])


def _cheapest_offer(check: HealthCheck) -> TlsVersionAndCurveOffer:
    if check.tls and check.tls.cert_file:  # Its key may need another curve.
        return TlsVersionAndCurveOffer.SYSTEM_DEFAULT
    # A resumed TLS 1.2 session has no forward secrecy, so it carries no secrets.
    has_secrets = any(header.value_file for header in check.headers)
    return TlsVersionAndCurveOffer.P256 if has_secrets else TlsVersionAndCurveOffer.TLS12_P256


def unverified_context(offer: TlsVersionAndCurveOffer) -> ssl.SSLContext:
    """Return a shared context that accepts any certificate."""
    return _context(None, True, "http/1.1", offer)


def browser_context(ca_pem: str | None) -> ssl.SSLContext:
    """Return a new context that ignores the common name, as browsers do. Raises LocalCheckError."""
    context = _new_context(ca_pem, False, "http/1.1", TlsVersionAndCurveOffer.SYSTEM_DEFAULT)
    context.hostname_checks_common_name = False
    return context


def _new_context(
    ca_pem: str | None,
    skip_verify: bool,
    alpn: str | None,
    offer: TlsVersionAndCurveOffer,
    key_pair: KeyPair | None = None,
) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.options |= ssl.OP_NO_RENEGOTIATION
    if key_pair:
        key_pair.load_into(context)
    if alpn:
        context.set_alpn_protocols([alpn])
    if offer < TlsVersionAndCurveOffer.SYSTEM_DEFAULT:
        context.set_ecdh_curve("prime256v1")
    if offer is TlsVersionAndCurveOffer.TLS12_P256:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    if skip_verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # `ca_pem` may be an intermediate CA
    system = ssl.get_default_verify_paths()
    try:
        if ca_pem:
            context.load_verify_locations(cadata=b"".join(pem_certificates(ca_pem)))
        elif system.cafile or system.capath:
            # Unlike load_default_certs, this reports a file that cannot be opened.
            context.load_verify_locations(system.cafile, system.capath)
        else:
            raise LocalCheckError("the system has no CA certificates; install them or set tls.ca")
    except OSError:
        raise LocalCheckError(f"cannot load {'tls.ca' if ca_pem else 'the CA certificates'}") from None
    return context


_context = lru_cache(maxsize=1024)(_new_context)
