# SPDX-License-Identifier: Apache-2.0
"""A virtual host that stays while its successor waits or is refused. Pure.

Owns what never waits with it: who may ask, and which filters have a say. Never changes a route.
"""

from dataclasses import replace
from functools import lru_cache

from gtm.xds.resources.security import guarded_as
from gtm.xds.scoped_filters import documents_for, switched_as
from gtm.xds.tables import Host


@lru_cache(maxsize=1 << 10)
def staying(former: Host, wanted: Host) -> Host | None:
    """The former one with the policies and filters of now; None where its routes can't be given them."""
    body = guarded_as(former.body, wanted.body)
    if body is None:
        return None
    return replace(former, body=switched_as(body, wanted.body, documents_for(wanted.body)))
