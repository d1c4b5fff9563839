# SPDX-License-Identifier: Apache-2.0
"""The store keys of recovery hooks.

Agents write only below prefixes that their etcd roles have always included, so an upgrade needs no new grant.
"""

ORDER, PERMIT = "order", "permit"


def orders(cluster: str) -> str:
    return f"hooks/{cluster}/"


def order(cluster: str, order_id: str) -> str:
    return f"{orders(cluster)}{order_id}/{ORDER}"


def permit(cluster: str, order_id: str) -> str:
    return f"{orders(cluster)}{order_id}/{PERMIT}"


def result(cluster: str, order_id: str) -> str:
    """Not below `clusters/`, where an agent deletes every key that it did not write itself."""
    return f"witnesses/{cluster}/hooks/{order_id}"


def inventory(cluster: str) -> str:
    return f"clusters/{cluster}/hooks"
