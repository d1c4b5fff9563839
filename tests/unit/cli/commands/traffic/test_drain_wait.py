# SPDX-License-Identifier: Apache-2.0
"""`gtm drain --wait` counts requests and streams as traffic, but not idle connections."""

from gtm.cli.commands.traffic.drain_wait import describe_remaining_traffic, unsynced_gateways


def gateway(**sides: dict[str, float]) -> dict[str, object]:
    return {"gateway": "eu-gw-1", "remaining": sides}


def test_idle_connections_and_callers_inside_are_nothing() -> None:
    idle = {"connections": 7, "streams": 0, "requests_per_second": 0.0}
    inside = {"connections": 1, "streams": 1, "requests_per_second": 20.0}
    assert describe_remaining_traffic([]) == ""
    assert (
        describe_remaining_traffic([gateway(public=idle, ingress=idle, egress=inside), gateway(ingress=idle)])
        == ""
    )


def test_it_is_said_in_words() -> None:
    pinned = {"connections": 1, "streams": 0, "requests_per_second": 5.0}
    assert (
        describe_remaining_traffic([gateway(public=pinned)])
        == "clients (public): 5.0 requests/s, 1 open connection"
    )


def test_remaining_traffic_is_summed_by_listener() -> None:
    some = {"connections": 2, "streams": 1, "requests_per_second": 2.5}
    assert describe_remaining_traffic([gateway(public=some), gateway(public=some, ingress=some)]) == (
        "clients (public): 5.0 requests/s, 2 in flight, 4 open connections; "
        "other clusters (ingress): 2.5 requests/s, 1 in flight, 2 open connections"
    )


def test_only_a_refusal_of_shares_is_waited_for_without_an_end() -> None:
    kinds = {"a": "Listener", "b": "ClusterLoadAssignment"}
    rows = [{"gateway": name, "state": "NACK", "nacks": [{"type": kind}]} for name, kind in kinds.items()]
    assert unsynced_gateways(rows, nacked_only=False) == ["a (NACK)", "b (NACK)"]
    assert unsynced_gateways(rows, nacked_only=True) == ["b (NACK)"]
