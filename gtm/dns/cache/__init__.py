# SPDX-License-Identifier: Apache-2.0
"""The DNS fast path: a response cache in front of the responder."""
