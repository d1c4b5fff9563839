# SPDX-License-Identifier: Apache-2.0
"""The HTTP request of a drill's probe, which shares field types with health checks."""

from typing import Literal, Self

from pydantic import Field, model_validator

from gtm.model.document.health_check import MANAGED_HEADERS, HeaderName, HeaderValue, InlineCa, SecretFile
from gtm.model.document_base import Part, raise_validation_errors
from gtm.model.syntax.quantity import Duration


class ProbeSecretHeader(Part):
    """A request header whose value is in a file, so that no scenario or report holds it."""

    name: HeaderName
    """Header name."""
    value_file: SecretFile
    """File that holds the value, relative to `--secrets-dir`, or to a manager's `checks.secrets_dir`."""
    prefix: HeaderValue = ""
    """Text to put before the file's content, such as `"Bearer "`."""

    @model_validator(mode="after")
    def _is_settable(self) -> Self:
        if self.name.lower() in {"host", *MANAGED_HEADERS}:
            raise ValueError(f"name: the {self.name} header cannot come from a file")
        return self


class ProbeTls(Part):
    """The CAs that a probe trusts instead of the system's CAs. Set exactly one field."""

    ca: InlineCa | None = None
    """CA certificates (PEM)."""
    ca_file: SecretFile | None = None
    """File with those certificates, relative to `--secrets-dir`, or to a manager's `checks.secrets_dir`."""

    @model_validator(mode="after")
    def _has_one_source(self) -> Self:
        if (self.ca is None) == (self.ca_file is None):
            raise ValueError("needs exactly one of ca and caFile")
        return self


class HttpProvider(Part):
    """An HTTP request sent by the process that runs the drill."""

    type: Literal["http"]
    url: str = Field(pattern=r"^https?://[^\s]+$", max_length=2000)
    """URL to request."""
    headers: dict[str, str] = Field(default_factory=dict)
    """Request headers; `Host` chooses the service at a gateway."""
    timeout: Duration = Field(default=3.0, gt=0, le=60)
    """Response timeout."""
    secret_headers: tuple[ProbeSecretHeader, ...] | None = Field(default=None, max_length=32)
    """A probe's headers from files. A manager reads only the files of the probed service's health check."""
    tls: ProbeTls | None = None
    """A probe's private CA."""
    expect_body: str | None = Field(default=None, min_length=1, max_length=1024)
    """Text that the first 64 KiB of a probe's response must contain, after decompressing gzip or deflate."""

    @property
    def check_fields(self) -> list[str]:
        """The names of the fields that are set and that only a probe supports."""
        fields = {"secretHeaders": self.secret_headers, "tls": self.tls, "expectBody": self.expect_body}
        return [name for name, value in fields.items() if value is not None]

    @model_validator(mode="after")
    def _can_be_sent(self) -> Self:
        invalid_names = [name for name, value in self.headers.items() if not f"{name}{value}".isprintable()]
        errors = [
            f"headers: {name.strip()}: contains a line break or another unprintable character"
            for name in invalid_names
        ]
        if self.tls and not self.url.startswith("https://"):
            errors.append("tls: requires an https URL")
        raise_validation_errors(errors)
        return self
