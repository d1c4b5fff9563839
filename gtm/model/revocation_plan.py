# SPDX-License-Identifier: Apache-2.0
"""The response to a revocation. Unlike `gtm.model.revocations`, it loads no resource models."""

import msgspec

from gtm.model.ids import Sentence, ServiceName


class RevocationPlan(msgspec.Struct, frozen=True, kw_only=True):
    """What a revocation closes."""

    closes: Sentence
    """The connections that close."""
    http_services: list[ServiceName] = []
    """The services whose HTTP and gRPC streams between any two clusters close."""
    tcp_services: list[ServiceName] = []
    """The services whose TCP sessions between any two clusters close."""
    warnings: list[Sentence] = []
    """Who can still connect."""
