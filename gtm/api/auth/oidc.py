# SPDX-License-Identifier: Apache-2.0
"""Verifies bearer tokens from an OpenID Connect provider (RFC 7519, OpenID Connect Core 3.1.3.7).

The provider's keys (JWKS, RFC 7517) are fetched and cached. A token is never sent anywhere. Symmetric
algorithms and `none` are never accepted.
"""

import asyncio
import ssl
from collections.abc import Mapping

import aiohttp
import jwt
import msgspec
import structlog

from gtm.api.http.responses import Forbidden, Unauthenticated, UpstreamError
from gtm.api.roles import AuthMethod, Caller
from gtm.api.settings import OidcSettings, caller_with_grants
from gtm.model.errors import ConfigError
from gtm.runtime.files.web_pki import web_pki_context
from gtm.runtime.retry import parse_retry_after

_log = structlog.get_logger()

ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
LEEWAY_S = 30
REFRESH_S = 600.0
"""Keys are fetched again at this age, so that a withdrawn key stops working."""
RETRY_S = 10.0
"""The minimum time between two fetches, because anyone can send an unknown key id."""
_TIMEOUT_S = 5.0
_MAX_RESPONSE_BYTES = 1 << 20


class _HttpError(ValueError):
    def __init__(self, url: str, response: aiohttp.ClientResponse) -> None:
        super().__init__(f"{url}: HTTP {response.status}")
        self.retry_after_s = parse_retry_after(response.headers.get("Retry-After"))


class OidcVerifier:
    """Verifies the tokens of one provider. Raises ConfigError if the CA file is unusable."""

    def __init__(self, settings: OidcSettings) -> None:
        self._settings = settings
        self._ssl_context = _tls_context(settings)
        self._keys: dict[str, jwt.PyJWK] = {}
        self._fetched_at: float | None = None
        self._next_fetch_at = float("-inf")
        self._fetch_lock = asyncio.Lock()

    async def verify(self, token: str, monotonic_s: float) -> Caller:
        """Return the token's caller at `monotonic_s`. Raises Unauthenticated if the token is
        invalid, Forbidden if it maps to no role, and UpstreamError if the provider's keys have never been
        fetched.
        """
        try:
            header = jwt.get_unverified_header(token)
        except jwt.PyJWTError as error:
            raise Unauthenticated("the token is damaged or is not a JWT; copy the whole token") from error
        if header.get("alg") not in ALGORITHMS:
            raise Unauthenticated(f"the token's algorithm {str(header.get('alg'))[:20]!r} isn't accepted")
        key = await self._key(str(header.get("kid", "")), monotonic_s)
        try:
            claims = jwt.decode(
                token,
                key,
                algorithms=[str(key.algorithm_name)] if key.algorithm_name in ALGORITHMS else [],
                audience=self._settings.audience,
                issuer=self._settings.issuer,
                leeway=LEEWAY_S,
                options={"require": ["exp", "iss", "aud"]},
            )
        except (jwt.PyJWTError, NotImplementedError) as error:
            raise Unauthenticated(self._describe_rejection(error)) from error
        return self._caller(claims)

    def _describe_rejection(self, error: Exception) -> str:
        issuer, audience = self._settings.issuer, self._settings.audience
        match error:
            case jwt.ExpiredSignatureError():
                return f"the token has expired; get a new one from {issuer}"
            case jwt.ImmatureSignatureError():
                return f"the token is not valid yet; compare the clocks of this server and {issuer}"
            case jwt.InvalidAudienceError():
                return f"the token was issued for another application; get one for the audience {audience}"
            case jwt.InvalidIssuerError():
                return f"the token was not issued by {issuer}"
            case jwt.InvalidSignatureError():
                return "the token's signature is wrong; copy the whole token"
        return f"the token is invalid: {error}"

    def _caller(self, claims: Mapping[str, object]) -> Caller:
        settings = self._settings
        name = _claim(claims, settings.name_claim)
        if not isinstance(name, str) or not name:
            raise Unauthenticated(f"the token has no name: its claim {settings.name_claim} is missing")
        role_claim = _claim(claims, settings.role_claim)
        if isinstance(role_claim, list):
            values = [str(value) for value in role_claim]
        else:
            values = [str(role_claim)] if role_claim else []
        grants = [settings.roles[value] for value in values if value in settings.roles]
        if not grants:
            values_text = ", ".join(values[:10]) or "nothing"
            raise Forbidden(
                f"{name} has no role: the token's {settings.role_claim} claim contains {values_text}; ask "
                "an administrator to add a matching value to api.oidc.roles"
            )
        return caller_with_grants(name, AuthMethod.OIDC, grants)

    async def _key(self, key_id: str, monotonic_s: float) -> jwt.PyJWK:
        """Return the key with id `key_id`. Fetch the keys again if it is unknown or the cache is old."""
        cached_key = self._find(key_id)
        if cached_key is not None and self._fetch_lock.locked():
            return cached_key  # a valid token must not wait for a provider that hangs
        async with self._fetch_lock:
            is_stale = self._fetched_at is None or monotonic_s - self._fetched_at > REFRESH_S
            if (is_stale or self._find(key_id) is None) and monotonic_s > self._next_fetch_at:
                self._next_fetch_at = monotonic_s + RETRY_S
                await self._fetch(monotonic_s)
        key = self._find(key_id)
        if key is not None:
            return key
        if self._fetched_at is None:
            raise UpstreamError(
                f"the token was not checked, because the keys of {self._settings.issuer} could not be "
                "fetched; see the manager's log"
            )
        raise Unauthenticated(f"the token is signed with a key that {self._settings.issuer} doesn't publish")

    def _find(self, key_id: str) -> jwt.PyJWK | None:
        if not key_id and len(self._keys) == 1:
            return next(iter(self._keys.values()))
        return self._keys.get(key_id)

    async def _fetch(self, monotonic_s: float) -> None:
        """Replace the cached keys. If the fetch fails, keep them."""
        try:
            async with asyncio.timeout(_TIMEOUT_S), aiohttp.ClientSession() as session:
                url = self._settings.jwks_url or await self._discover(session)
                self._keys = _signing_keys(await self._get(session, url))
        except (aiohttp.ClientError, OSError, TimeoutError, ValueError) as error:
            if isinstance(error, _HttpError):
                self._next_fetch_at = monotonic_s + max(RETRY_S, error.retry_after_s or 0.0)
            reason = str(error) or type(error).__name__
            _log.warning("oidc_keys_not_fetched", issuer=self._settings.issuer, reason=reason)
            return
        self._fetched_at = monotonic_s

    async def _discover(self, session: aiohttp.ClientSession) -> str:
        issuer = self._settings.issuer
        discovery = await self._get(session, f"{issuer.rstrip('/')}/.well-known/openid-configuration")
        if discovery.get("issuer") != issuer:
            raise ValueError(
                f"its discovery document names another issuer, {str(discovery.get('issuer'))[:80]!r}"
            )
        url = str(discovery.get("jwks_uri", ""))
        if not url.startswith("https://") and not issuer.startswith("http://"):
            raise ValueError(f"its keys are at {url[:80]!r}, which isn't https")
        return url

    async def _get(self, session: aiohttp.ClientSession, url: str) -> dict[str, object]:
        async with session.get(url, ssl=self._ssl_context, allow_redirects=False) as response:
            if response.status != 200:
                raise _HttpError(url, response)
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > _MAX_RESPONSE_BYTES:
                    raise ValueError(f"{url}: longer than {_MAX_RESPONSE_BYTES} bytes")
        return msgspec.json.decode(bytes(body), type=dict[str, object])


def _signing_keys(jwks: Mapping[str, object]) -> dict[str, jwt.PyJWK]:
    """Return the signing keys by id, skipping any that are unusable (RFC 7517 section 5)."""
    usable = {}
    for entry in msgspec.convert(jwks.get("keys"), list[dict[str, object]]):
        if entry.get("use", "sig") != "sig":
            continue
        try:
            usable[str(entry.get("kid", ""))] = jwt.PyJWK(entry)
        except (jwt.PyJWTError, ValueError, TypeError) as error:
            _log.info("oidc_key_ignored", kid=str(entry.get("kid"))[:80], reason=str(error))
    return usable


def _claim(claims: Mapping[str, object], claim_path: str) -> object:
    """Look up a claim by its full name, or else as a dotted path such as `realm_access.roles`."""
    if claim_path in claims:
        return claims[claim_path]
    value: object = claims
    for segment in claim_path.split("."):
        value = value.get(segment) if isinstance(value, dict) else None
    return value


def _tls_context(settings: OidcSettings) -> ssl.SSLContext:
    try:
        return web_pki_context(settings.ca)
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(
            [f"api.oidc.ca: {settings.ca}: contains no usable certificates: {error}"]
        ) from error
