# SPDX-License-Identifier: Apache-2.0
"""Runs the forecast of `POST whatif` without a server."""

from gtm.api.handlers.fleet import _forecast
from gtm.control.views.fleet import to_json_value


def whatif_json(*arguments):
    """Return the forecast as a client receives it."""
    return to_json_value(_forecast(*arguments))
