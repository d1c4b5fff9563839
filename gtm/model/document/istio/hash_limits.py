# SPDX-License-Identifier: Apache-2.0
"""Limits the tables of consistent hashing, which every gateway builds for each Envoy cluster and priority.

The resource schema accepts Envoy's whole range, so that stored resources always open. A write of a larger
value is rejected, and gateways get the limit in place of a stored one.
"""

MAX_RING_SIZE = 65_536
MAX_MAGLEV_TABLE_SIZE = 131_071
"""A prime number, as Maglev requires."""


def table_size_error(size: int, limit: int) -> str:
    return f"{size} is above {limit}, and every gateway holds this table in memory" if size > limit else ""
