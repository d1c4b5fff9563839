# SPDX-License-Identifier: Apache-2.0
"""The TLS context for servers that have a host name instead of a SPIFFE ID."""

import ssl
from pathlib import Path

from gtm.runtime.files.pem import pem_path, read_pem


def web_pki_context(ca_file: Path | str | None = None) -> ssl.SSLContext:
    """Verify the chain and the host name. Raises OSError if `ca_file` is unusable."""
    if ca_file:
        with pem_path(read_pem(Path(ca_file))) as copy:
            context = ssl.create_default_context(cafile=copy)
    else:
        context = ssl.create_default_context()
    # Python sets this flag, which rejects the many private CAs that lack a key usage or key identifier.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
