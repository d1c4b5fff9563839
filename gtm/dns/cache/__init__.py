# SPDX-License-Identifier: Apache-2.0
"""The DNS fast path: a response cache in front of the responder.

Its C counterpart is in `gtm.dns.native`.
"""
