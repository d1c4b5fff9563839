# SPDX-License-Identifier: Apache-2.0
"""DNS transports: UDP, TCP, TLS, HTTPS and QUIC.

The content of a response is decided in `gtm.dns.responder`.
"""
