# SPDX-License-Identifier: Apache-2.0
"""Decodes the JSON of a response as the type that its route returns."""

import msgspec

from gtm import __version__
from gtm.model.errors import GtmError


def decode[Response](response_type: type[Response], json_value: object) -> Response:
    """Return a result of `ApiClient` as `response_type`. Raises GtmError if it has another form.

    Fields that a newer manager has added are dropped, so `-o json` and `-o yaml` print `json_value` itself.
    """
    try:
        return msgspec.convert(json_value, response_type)
    except msgspec.ValidationError as error:
        raise GtmError(
            f"gtm {__version__} cannot read the manager's response ({error}); use the manager's version"
        ) from error
