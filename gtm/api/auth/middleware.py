# SPDX-License-Identifier: Apache-2.0
"""Authentication, rate limiting and CSRF protection for every request except those for a few open paths.

A caller authenticates with a control plane client certificate or with a bearer token in the `Authorization`
header. Nothing else in a request identifies the caller. `gtm.api.roles` defines what each role may do.
"""

import hmac
import time
from collections import OrderedDict
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import structlog
from aiohttp import web
from msgspec import UNSET

from gtm.api.auth.tokens import PREFIX, AccessFileWatcher
from gtm.api.http.responses import Forbidden, Handler, RateLimited, Unauthenticated, peer_of
from gtm.api.roles import AuthMethod, Caller, Role
from gtm.api.schemas.responses import SessionState
from gtm.identity.spiffe_id import AGENT, DNS, MANAGER, OPERATOR, PERSON, SpiffeId
from gtm.model.errors import ConfigError
from gtm.xds.rate_limiter import AdmissionRate

if TYPE_CHECKING:
    from gtm.api.auth.oidc import OidcVerifier

_log = structlog.get_logger()

OPEN_PATHS = frozenset({"/healthz", "/readyz", "/.gtm/ready"})
"""Paths that need no authentication beyond the TLS handshake."""
DASHBOARD_PREFIX = "/dashboard/"
"""The dashboard's files are open too. They contain no data and call the API like any other client."""
_CERTIFICATE_KINDS = (MANAGER, DNS, AGENT, OPERATOR, PERSON)
_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
_CALLER = web.RequestKey("caller", Caller)
_MAX_TRACKED_CALLERS = 10_000
_MAX_TOKEN_LENGTH = 16_384
_FAILED_AUTH_RATE = AdmissionRate(streams_per_s=5.0, burst=20, max_wait_s=0.0)
"""The rate limit on failed authentication attempts from one address."""


def caller_of(request: web.Request) -> Caller:
    return request[_CALLER]


class Authenticator:
    """Authenticates callers. The access file supplies roles and tokens, and `oidc` verifies JWTs."""

    login_hint = "a token from `gtm token new` or from your identity provider"
    """The token that the dashboard's login form asks for."""

    def __init__(
        self,
        trust_domain: str,
        *,
        access_file: AccessFileWatcher | None = None,
        oidc: OidcVerifier | None = None,
        requests_per_s_per_caller: float = 200.0,
    ) -> None:
        self._trust_domain = trust_domain
        self._access_file = access_file
        self._oidc = oidc
        self._rate = AdmissionRate(
            streams_per_s=requests_per_s_per_caller,
            burst=max(1, round(requests_per_s_per_caller)),
            max_wait_s=0.0,
        )
        self._next_slot_by_caller: OrderedDict[str, float] = OrderedDict()

    @web.middleware
    async def admit(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Attach the caller to the request and call the handler. `gtm.api.http.responses` turns the
        exceptions into 4xx responses.
        """
        if request.path in OPEN_PATHS or request.path == "/" or request.path.startswith(DASHBOARD_PREFIX):
            return await handler(request)
        _reject_cross_site_writes(request)
        try:
            caller = await self._identify(request)
        except Unauthenticated as error:
            self._count_request(f"refused {request.remote}", _FAILED_AUTH_RATE)
            _log.warning("caller_refused", address=request.remote, path=request.path, reason=str(error))
            raise
        self._count_request(f"{caller.auth_method.value} {caller.name}", self._rate)
        request[_CALLER] = caller
        request[_AUTHENTICATOR] = self
        return await handler(request)

    async def accepts(self, request: web.Request) -> bool:
        """Return whether the request's credential is valid now."""
        try:
            await self._identify(request)
        except Unauthenticated:
            return False
        return True

    async def _identify(self, request: web.Request) -> Caller:
        authorizations = request.headers.getall("Authorization", [""])
        if len(authorizations) > 1:  # not a list field (RFC 9110 section 5.3): a proxy might use another one
            raise ConfigError([f"Authorization: appears {len(authorizations)} times; send it once"])
        scheme, _, token = authorizations[0].partition(" ")
        if scheme:
            if scheme.lower() != "bearer":
                raise Unauthenticated(f"Authorization: {scheme[:20]!r} isn't accepted; use Bearer")
            return await self._by_token(token.strip())
        return self._by_certificate(peer_of(request))

    async def _by_token(self, token: str) -> Caller:
        if not token or len(token) > _MAX_TOKEN_LENGTH:
            raise Unauthenticated("the bearer token is empty or too long")
        if token.startswith(PREFIX):
            caller = self._access_file.by_token(token, datetime.now(UTC)) if self._access_file else None
            if caller is None:
                raise Unauthenticated("the token is unknown or has expired; create one with `gtm token new`")
            return caller
        if token.count(".") != 2:  # a signed JWT has three parts (RFC 7515 section 7.1)
            other = " and is not a JWT from your identity provider" if self._oidc else ""
            raise Unauthenticated(f"the token does not start with {PREFIX}{other}; copy the whole token")
        if self._oidc is None:
            raise Unauthenticated(
                "this server accepts no tokens from an identity provider; use a token from `gtm token new`"
            )
        return await self._oidc.verify(token, time.monotonic())

    def _by_certificate(self, peer: SpiffeId) -> Caller:
        """Return the caller for a client certificate. Operators are admins, because they can write to etcd
        anyway. People get their role from the access file, and processes are viewers.
        """
        kind, name = peer.role() or ("", "")
        if peer.trust_domain != self._trust_domain or kind not in _CERTIFICATE_KINDS:
            raise Unauthenticated(f"{peer} is not a user or process of {self._trust_domain}")
        if kind == PERSON and self._access_file:
            return self._access_file.by_person(name)
        role = Role.ADMIN if kind == OPERATOR else Role.VIEWER
        return Caller(name=name, role=role, auth_method=AuthMethod.CERTIFICATE)

    def _count_request(self, caller_key: str, rate_limit: AdmissionRate) -> None:
        """Count one request against the rate limit of `caller_key`. Raises RateLimited above the limit."""
        now = time.monotonic()
        next_slot_s, wait_s = rate_limit.admit(self._next_slot_by_caller.pop(caller_key, 0.0), now)
        self._next_slot_by_caller[caller_key] = next_slot_s
        if len(self._next_slot_by_caller) > _MAX_TRACKED_CALLERS:
            self._next_slot_by_caller.popitem(last=False)
        if wait_s is None:
            raise RateLimited(f"more than {rate_limit.streams_per_s:g} requests a second; wait a moment")


_AUTHENTICATOR = web.RequestKey("authenticator", Authenticator)


async def is_still_authenticated(request: web.Request) -> bool:
    """Check a stream's token again, because it may have expired or been removed since the request."""
    if caller_of(request).auth_method is AuthMethod.CERTIFICATE:
        return True
    return await request[_AUTHENTICATOR].accepts(request)


class OwnerAuthenticator(Authenticator):
    """Accepts only `token`, which authenticates the owner as an admin. For `gtm up` and `gtm dashboard`."""

    def __init__(
        self,
        token: str,
        owner_name: str,
        *,
        login_hint: str = "the content of `token` in the state directory",
    ) -> None:
        super().__init__("")
        self.login_hint = login_hint
        self._token = token.encode()
        self._owner = Caller(name=owner_name, role=Role.ADMIN, auth_method=AuthMethod.BEARER)

    async def _identify(self, request: web.Request) -> Caller:
        if "Authorization" not in request.headers:
            raise Unauthenticated(f"send {self.login_hint} as a bearer token")
        return await super()._identify(request)

    async def _by_token(self, token: str) -> Caller:
        if not hmac.compare_digest(token.encode(errors="replace"), self._token):
            raise Unauthenticated(f"wrong token; use {self.login_hint}")
        return self._owner


def session_of(caller: Caller) -> SessionState:
    return SessionState(caller.name, caller.role.value, caller.auth_method.value, caller.namespaces or UNSET)


def _reject_cross_site_writes(request: web.Request) -> None:
    """Reject cross-site writes. A browser sends its certificate, or a proxy's cookie, for any page. It also
    names that page in headers that a page cannot forge. Other clients send no such headers.
    """
    if request.method in _SAFE_METHODS:
        return
    site = request.headers.get("Sec-Fetch-Site", "none")
    origin = request.headers.get("Origin")
    # The plain HTTP listener may be behind a TLS proxy.
    own_origins = {f"https://{request.host}"}
    if not request.secure:
        own_origins.add(f"http://{request.host}")
    if site not in ("none", "same-origin") or (origin is not None and origin not in own_origins):
        raise Forbidden(f"cross-site writes are not allowed (request from {(origin or site)[:80]})")
