# SPDX-License-Identifier: Apache-2.0
"""Fields of HTTP routes: string matches, header modifications, retries, fault injection and CORS.

Envoy rejects a whole route configuration for one bad value, such as an invalid RE2 expression or a protected
header. Such values are rejected here, so one resource never breaks another service's routes.
"""

import re
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, Base64Bytes, BeforeValidator, Field, PlainSerializer, model_validator

from gtm.model.document_base import Part, ValidPortNumber, at_most_bytes, raise_validation_errors
from gtm.model.syntax.quantity import parse_duration
from gtm.model.syntax.re2 import re2_error

_OPERATORS = re.compile(
    r"%%|%(?:REQ|RESP)\([A-Za-z0-9:_-]+(?:\?[A-Za-z0-9:_-]+)?\)(?::[0-9]{1,19})?%"
    r"|%(?:DOWNSTREAM_(?:LOCAL|REMOTE)_ADDRESS(?:_WITHOUT_PORT)?|HOSTNAME|PROTOCOL|RESPONSE_CODE|RESPONSE_FLAGS"
    r"|START_TIME|UPSTREAM_HOST|UPSTREAM_CLUSTER)%"
)
RESERVED_HEADER_PREFIX = "x-gtm-"
"""Prefix of gtm's internal headers, which rules may neither match nor modify."""
CLAIMS = "@request.auth.claims"
"""Istio's prefix for matching a JWT claim instead of a header."""


def render_seconds_duration(seconds: float) -> str:
    """Format seconds as Istio's tools do: `90s`, `0.5s`."""
    return f"{seconds:.9f}".rstrip("0").rstrip(".") + "s"


def _check_regex(value: str) -> str:
    error = re2_error(value)
    if error is not None:
        raise ValueError(f"the expression {error}")
    return value


def _check_modifiable_header(name: str) -> str:
    lowered = name.lower()
    if lowered == "host":
        raise ValueError("host can't be changed as a header; write rewrite.authority")
    return _check_unreserved_header(name)


def _check_unreserved_header(name: str) -> str:
    if name.lower().startswith(RESERVED_HEADER_PREFIX):
        raise ValueError(f"{name} is reserved for the gateways")
    return name.lower()


def _check_matchable_name(header_name: str) -> str:
    return header_name if header_name.startswith("@") else _check_unreserved_header(header_name)


def claim_path(header_name: str) -> tuple[str, ...]:
    """Return the JWT claim path in `@request.auth.claims.a.b`, or () for a plain header name.

    The form `@request.auth.claims[a][b]` allows claim names that contain dots.
    """
    if not header_name.startswith(CLAIMS):
        return ()
    rest = header_name.removeprefix(CLAIMS)
    return tuple(rest[1:].split(".") if rest.startswith(".") else rest[1:-1].split("]["))


def _check_header_operators(header_value: str) -> str:
    if "%" in _OPERATORS.sub("", header_value):
        raise ValueError(
            "has a % that does not start a supported operator; write %% for a literal percent sign"
        )
    return header_value


_TOKEN = r"^[A-Za-z0-9!#$%&'*+.^_`|~-]+$"  # noqa: S105  # a header's name (RFC 9110, 5.6.2)
_PRINTABLE = r"^[^\x00-\x08\x0a-\x1f\x7f]*$"
GoDuration = Annotated[float, BeforeValidator(parse_duration), PlainSerializer(render_seconds_duration)]
"""Seconds, written as Go writes durations."""
Re2Pattern = Annotated[str, Field(min_length=1), AfterValidator(_check_regex)]
HeaderName = Annotated[str, Field(pattern=_TOKEN, max_length=256), AfterValidator(_check_unreserved_header)]
MatchedName = Annotated[
    str,
    Field(pattern=rf"{_TOKEN}|^@request\.auth\.claims((\.[^\]\[. ]+)+|(\[[^\]\[ ]+\])+)$", max_length=256),
    AfterValidator(_check_matchable_name),
]
"""A header, or a claim of the caller's token."""
ModifiableHeaderName = Annotated[
    str, Field(pattern=_TOKEN, max_length=256), AfterValidator(_check_modifiable_header)
]
PrintableText = Annotated[str, Field(pattern=_PRINTABLE, max_length=8192)]
SentHeaderValue = Annotated[PrintableText, at_most_bytes(16384)]
HeaderText = Annotated[SentHeaderValue, AfterValidator(_check_header_operators)]
HttpAuthority = Annotated[str, Field(pattern=r"^[A-Za-z0-9._:\[\]-]+$", max_length=255)]
UrlPathText = Annotated[str, Field(pattern=r"^[^\x00-\x20\x7f]*$", max_length=4096)]


class StringMatchPart(Part):
    """A string match. Set one of the three fields."""

    exact: PrintableText | None = None
    """Exact match."""
    prefix: Annotated[PrintableText, Field(min_length=1)] | None = None
    """Prefix match."""
    regex: Re2Pattern | None = None
    """Regular expression (RE2) that must match the whole string."""

    @model_validator(mode="after")
    def _at_most_one(self) -> Self:
        set_fields = [name for name in ("exact", "prefix", "regex") if getattr(self, name) is not None]
        if len(set_fields) > 1:
            raise ValueError(f"{set_fields[1]}: cannot be combined with {set_fields[0]}")
        return self


def _normalize_match_any(raw_string_match: object) -> object:
    return {} if raw_string_match is None or raw_string_match == {"regex": "*"} else raw_string_match


StringMatchOrAny = Annotated[StringMatchPart, BeforeValidator(_normalize_match_any)]
"""A string match in which `{}`, null and Istio's `regex: "*"` match any value."""


class PercentPart(Part):
    """A percentage."""

    value: float = Field(ge=0, le=100)
    """From 0 to 100, with a resolution of 0.0001."""


class HeaderOperationsPart(Part):
    """Header modifications in one direction."""

    set: dict[ModifiableHeaderName, HeaderText] = Field(default={}, max_length=1000)
    """Headers to overwrite."""
    add: dict[ModifiableHeaderName, HeaderText] = Field(default={}, max_length=1000)
    """Header values to append."""
    remove: tuple[ModifiableHeaderName, ...] = ()
    """Headers to remove."""


class HeadersPart(Part):
    """Header modifications."""

    request: HeaderOperationsPart = HeaderOperationsPart()
    """Applied to requests before they are forwarded."""
    response: HeaderOperationsPart = HeaderOperationsPart()
    """Applied to responses before they are returned."""


class RegexRewritePart(Part):
    """A regular expression substitution on the path."""

    match: Re2Pattern
    """The part of the path that is replaced (RE2)."""
    rewrite: UrlPathText
    r"""The replacement. `\1` is the first capture group."""

    @model_validator(mode="after")
    def _known_groups(self) -> Self:
        without_escapes = self.rewrite.replace(r"\\", "")
        references = [int(number) for number in re.findall(r"\\(\d)", without_escapes)]
        groups = len(re.findall(r"(?<!\\)\((?!\?)|\(\?P?<", self.match))
        if max(references, default=0) > groups:
            raise ValueError(f"rewrite: names group {max(references)}, the expression has {groups}")
        if re.search(r"\\(?!\d)", without_escapes):
            raise ValueError("rewrite: has a backslash that names no group")
        return self


class RewritePart(Part):
    """Rewrites the request before it is forwarded."""

    uri: UrlPathText = ""
    """Replacement for the path, or for the matched prefix of a prefix match."""
    authority: HttpAuthority | None = None
    """Replacement for the authority (Host header)."""
    uri_regex_rewrite: RegexRewritePart | None = None
    """Rewrites the path with a regular expression."""

    @model_validator(mode="after")
    def _one_path(self) -> Self:
        if self.uri and self.uri_regex_rewrite is not None:
            raise ValueError("uri: cannot be combined with uriRegexRewrite")
        return self


class RedirectPart(Part):
    """A redirect response."""

    uri: UrlPathText = ""
    """Path to redirect to. A leading `%PREFIX()%` keeps the part of the path after the matched prefix."""
    prefix_rewrite: UrlPathText = ""
    """Replacement for the matched path prefix."""
    authority: HttpAuthority | None = None
    """Authority to redirect to."""
    port: ValidPortNumber | None = None
    """Port to redirect to."""
    derive_port: Literal["FROM_PROTOCOL_DEFAULT", "FROM_REQUEST_PORT"] | None = None
    """Use the scheme's default port or the port of the request."""
    scheme: Literal["http", "https"] | None = None
    """Scheme to redirect to."""
    redirect_code: Literal[301, 302, 303, 307, 308] = 301
    """HTTP status of the redirect."""

    @model_validator(mode="after")
    def _one_path(self) -> Self:
        if self.uri and self.prefix_rewrite:
            raise ValueError("prefixRewrite: cannot be combined with uri")
        return self


class BodyPart(Part):
    """A response body."""

    string: Annotated[str, Field(max_length=4096), at_most_bytes(4096)] = ""
    """The body as text."""
    bytes: Base64Bytes | None = None
    """The body as base64-encoded bytes."""

    @model_validator(mode="after")
    def _one_encoding(self) -> Self:
        if self.string and self.bytes is not None:
            raise ValueError("bytes: cannot be combined with string")
        if self.bytes is not None and len(self.bytes) > 4096:
            raise ValueError(f"bytes: has {len(self.bytes)}, at most 4096 are allowed")
        return self


class DirectResponsePart(Part):
    """A fixed response sent by the gateway."""

    status: int = Field(ge=200, le=599)
    """HTTP status."""
    body: BodyPart = BodyPart()
    """Response body."""


class RetriesPart(Part):
    """Retry policy."""

    attempts: int | None = Field(default=None, ge=0, le=100)
    """Maximum number of retries. As in Istio, 0 or no value turns retries off."""
    per_try_timeout: GoDuration | None = Field(default=None, gt=0, le=86400)
    """Timeout of one attempt. Without it, the service's `timeouts.perTry` applies, if it is set."""
    retry_on: str = Field(default="", pattern=r"^[a-z0-9, -]*$", max_length=1000)
    """Comma-separated conditions and status codes, which apply to all methods, including POST. The default
    is transport failures and gRPC's UNAVAILABLE and CANCELLED."""
    backoff: GoDuration | None = Field(default=None, ge=0.001, le=3600)
    """Delay before the first retry. Later delays grow to at most ten times this value."""

    @model_validator(mode="after")
    def _known_conditions(self) -> Self:
        words = [word.strip() for word in self.retry_on.split(",") if word.strip()]
        raise_validation_errors(
            [
                f"retryOn: {word} is not a known retry condition"
                for word in words
                if word not in CONDITIONS and not (word.isdigit() and 100 <= int(word) <= 599)
            ]
        )
        return self


CONDITIONS = frozenset(
    (
        *("5xx", "gateway-error", "reset", "reset-before-request", "connect-failure", "envoy-ratelimited"),
        *("retriable-4xx", "refused-stream", "retriable-status-codes", "retriable-headers"),
        *("http3-post-connect-failure", "cancelled", "deadline-exceeded", "internal"),
        *("resource-exhausted", "unavailable"),
    )
)
"""Envoy's HTTP and gRPC retry conditions."""


class DelayPart(Part):
    """An injected delay."""

    fixed_delay: GoDuration = Field(ge=0.001, le=3600)
    """Length of the delay."""
    percentage: PercentPart | None = None
    """Percentage of requests to delay. As in Istio, the default is none."""
    percent: int | None = Field(default=None, ge=0, le=100)
    """Deprecated form of `percentage`."""


class AbortPart(Part):
    """An injected error."""

    http_status: int | None = Field(default=None, ge=200, le=599)
    """HTTP status to return."""
    grpc_status: Annotated[str, Field(pattern=r"^([A-Z_]+|\d{1,2})$")] | None = None
    """gRPC status, such as `UNAVAILABLE` or `14`."""
    percentage: PercentPart | None = None
    """Percentage of requests to abort. As in Istio, the default is none."""

    @model_validator(mode="after")
    def _one_status(self) -> Self:
        if (self.http_status is None) == (self.grpc_status is None):
            raise ValueError("httpStatus: set exactly one of httpStatus and grpcStatus")
        if self.grpc_status is not None and grpc_code(self.grpc_status) is None:
            raise ValueError(f"grpcStatus: {self.grpc_status} is not a gRPC status")
        return self


_GRPC = (
    *("OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS"),
    *("PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE"),
    *("UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"),
)
"""gRPC status names, indexed by code."""


def grpc_code(name_or_number: str) -> int | None:
    """Return the code of a gRPC status given by name or number, or None if it is unknown."""
    if name_or_number.isdigit():
        return int(name_or_number) if int(name_or_number) < len(_GRPC) else None
    return _GRPC.index(name_or_number) if name_or_number in _GRPC else None


class FaultPart(Part):
    """Fault injection."""

    delay: DelayPart | None = None
    """Delays requests."""
    abort: AbortPart | None = None
    """Fails requests with an error."""


class CorsPart(Part):
    """Cross-origin resource sharing (CORS) policy, as defined by the Fetch standard."""

    allow_origins: tuple[StringMatchPart, ...] = ()
    """Allowed origins."""
    allow_origin: tuple[PrintableText, ...] = ()
    """Deprecated form of `allowOrigins`. `*` allows all."""
    allow_methods: tuple[Annotated[str, Field(pattern=r"^([A-Z]+|\*)$")], ...] = ()
    """Allowed methods."""
    allow_headers: tuple[Annotated[str, Field(pattern=_TOKEN)], ...] = ()
    """Allowed request headers."""
    expose_headers: tuple[Annotated[str, Field(pattern=_TOKEN)], ...] = ()
    """Response headers that browser scripts may read."""
    max_age: GoDuration | None = Field(default=None, ge=0)
    """How long a browser may cache the preflight response."""
    allow_credentials: bool | None = None
    """Allow credentials such as cookies."""
    unmatched_preflights: Literal["UNSPECIFIED", "FORWARD", "IGNORE"] = "UNSPECIFIED"
    """Whether preflight requests from origins that do not match are forwarded."""
