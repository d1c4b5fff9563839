# SPDX-License-Identifier: Apache-2.0
"""The `sessionPersistence` field of HTTPRoute and GRPCRoute rules (GEP-1619).

Gateway API renamed its fields between releases, so both spellings are accepted.
"""

from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from gtm.model.document.istio.http_route_fields import GoDuration, ModifiableHeaderName
from gtm.model.document_base import Part, raise_validation_errors

CookieName = Annotated[str, Field(pattern=r"^[A-Za-z0-9!#$%&'*+.^_`|~-]+$", max_length=256)]
"""RFC 6265, 4.1.1."""


class CookieLifetimePart(Part):
    """The lifetime of a session cookie."""

    lifetime_type: Literal["Session", "Permanent"] = "Session"
    """A `Session` cookie ends when the browser closes. A `Permanent` one expires after `absoluteTimeout`."""


class SessionCookiePart(CookieLifetimePart):
    """The cookie that holds a session's cluster."""

    name: CookieName | None = None
    """Cookie name. The default is a generated name that is unique to the rule."""
    path: str = Field(default="/", pattern=r"^/[\x20-\x3a\x3c-\x7e]*$", max_length=1024)
    """The cookie's `Path` attribute."""


class SessionHeaderPart(Part):
    """The header that holds a session's cluster."""

    name: ModifiableHeaderName
    """Header name. Clients copy this header from a response to their later requests."""


class SessionPersistencePart(Part):
    """Keeps a client's requests in the cluster that served its first request."""

    type: Literal["Cookie", "Header"] = "Cookie"
    """Whether a cookie or a header holds the session's cluster."""
    absolute_timeout: GoDuration | None = Field(default=None, ge=1, le=2**31 - 1)
    """The `Max-Age` of a `Permanent` cookie. Other sessions do not expire."""
    cookie: SessionCookiePart | None = None
    """Cookie settings."""
    header: SessionHeaderPart | None = None
    """Header settings."""
    session_name: ModifiableHeaderName | None = None
    """Older spelling of `cookie.name` and `header.name`."""
    cookie_config: CookieLifetimePart | None = None
    """Older spelling of `cookie`."""

    @property
    def name(self) -> str | None:
        """The name of the cookie or header, if one is set."""
        settings = self.cookie or self.header
        return (settings.name if settings else None) or self.session_name

    @property
    def is_permanent(self) -> bool:
        """Whether the cookie outlives the browser session."""
        cookie = self.cookie or self.cookie_config
        return cookie is not None and cookie.lifetime_type == "Permanent"

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        errors = []
        if self.type == "Header" and (self.cookie or self.is_permanent):
            errors.append("type: must be Cookie if there are cookie settings")
        if self.type == "Cookie" and self.header:
            errors.append("type: must be Header if there are header settings")
        if (self.cookie or self.header) and (self.session_name or self.cookie_config):
            errors.append("sessionName: use either sessionName and cookieConfig, or cookie and header")
        if self.is_permanent and self.absolute_timeout is None:
            errors.append("absoluteTimeout: is missing; a Permanent cookie needs it")
        raise_validation_errors(errors)
        return self
