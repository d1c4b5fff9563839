# SPDX-License-Identifier: Apache-2.0
"""The store keys of recovery hooks.

Agents write only below prefixes that their etcd roles have always included, so an upgrade needs no new grant.
"""

ORDER, PERMIT = "order", "permit"


def orders(cluster: str) -> str:
    return f"hooks/{cluster}/"


def order(cluster: str, order_id: str) -> str:
    """One execution of a hook.

    Writer: Managers
    Lifetime: Until its check or run deletes it. The last 1,000 for each cluster.
    """
    return f"{orders(cluster)}{order_id}/{ORDER}"


def permit(cluster: str, order_id: str) -> str:
    """The order and the agent's nonce, signed.

    Writer: Managers
    Lifetime: A 30 s lease
    """
    return f"{orders(cluster)}{order_id}/{PERMIT}"


def result(cluster: str, order_id: str) -> str:
    """The order's claim, cancellation or result, with the hook's output and last log lines.

    It is not below `clusters/`, where an agent deletes every key that it did not write itself.

    Writer: Agent, managers
    Lifetime: That of the order
    """
    return f"witnesses/{cluster}/hooks/{order_id}"


def inventory(cluster: str) -> str:
    """The installed [recovery hooks](docs/recovery/hooks.md), and a nonce that changes when the agent
    restarts or etcd loses history.

    Writer: Agent
    """
    return f"clusters/{cluster}/hooks"
