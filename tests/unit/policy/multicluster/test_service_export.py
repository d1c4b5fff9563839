# SPDX-License-Identifier: Apache-2.0
"""Several exports as one service: "Constraints and Conflict Resolution" of KEP-1645, as a table."""

import msgspec
import pytest

from gtm.model.multicluster_service import Export, ExportedPort
from gtm.policy.multicluster.service_export import merge_exports

HTTP, MORE = ExportedPort(name="http", port=80), ExportedPort(name="metrics", port=9090)
OLD, NEW = "2026-01-01T00:00:00Z", "2026-02-01T00:00:00Z"


def export(since: str, *ports: ExportedPort, **more: object) -> Export:
    return msgspec.structs.replace(Export(since=since, ports=ports or (HTTP,)), **more)


@pytest.mark.parametrize(
    ("section", "first", "second", "ports", "reasons"),
    [
        ("Service Port: the union", export(OLD, HTTP), export(NEW, MORE), (HTTP, MORE), ("PortConflict",)),
        (
            "Service Port: one lacks",
            export(OLD, HTTP, MORE),
            export(NEW, HTTP),
            (HTTP, MORE),
            ("PortConflict",),
        ),
        ("Service Port: the same ports", export(OLD, HTTP, MORE), export(NEW, MORE, HTTP), (HTTP, MORE), ()),
        (
            "Service Port: merged by name first",
            export(OLD, HTTP),
            export(NEW, ExportedPort(name="http", port=81), MORE),
            (HTTP, MORE),
            ("PortConflict",),
        ),
        (
            "Service Port: then by protocol and number",
            export(OLD, HTTP),
            export(NEW, ExportedPort(name="web", port=80)),
            (HTTP,),
            ("PortConflict",),
        ),
        (
            "Service Port: one number may have two protocols",
            export(OLD, HTTP),
            export(NEW, ExportedPort(name="quic", port=80, transport="UDP")),
            (HTTP, ExportedPort(name="quic", port=80, transport="UDP")),
            ("PortConflict",),
        ),
        ("Headlessness", export(OLD), export(NEW, headless=True), (HTTP,), ("TypeConflict",)),
        ("Session Affinity", export(OLD), export(NEW, affinity_s=60), (HTTP,), ("SessionAffinityConflict",)),
        (
            "Session Affinity: its time-out",
            export(OLD, affinity_s=30),
            export(NEW, affinity_s=60),
            (HTTP,),
            ("SessionAffinityConfigConflict",),
        ),
        (
            "Internal Traffic Policy",
            export(OLD, internal_traffic_policy="Local"),
            export(NEW),
            (HTTP,),
            ("InternalTrafficPolicyConflict",),
        ),
        (
            "Traffic Distribution",
            export(OLD),
            export(NEW, traffic_distribution="PreferClose"),
            (HTTP,),
            ("TrafficDistributionConflict",),
        ),
        (
            "IP families where callers go to endpoints",
            export(OLD, headless=True, ip_families=("IPv4", "IPv6")),
            export(NEW, headless=True, ip_families=("IPv6",)),
            (HTTP,),
            ("IPFamilyConflict",),
        ),
        (
            "IP families behind gateways",
            export(OLD, ip_families=("IPv4",)),
            export(NEW, ip_families=("IPv6",)),
            (HTTP,),
            (),
        ),
        (
            "Global Properties: all that disagrees is told",
            export(OLD, headless=True, labels={"a": "1"}),
            export(NEW, ExportedPort(name="http", port=81), annotations={"b": "2"}),
            (HTTP,),
            ("PortConflict", "TypeConflict", "LabelsConflict", "AnnotationsConflict"),
        ),
    ],
)
def test_the_oldest_export_counts(
    section: str, first: Export, second: Export, ports: tuple[ExportedPort, ...], reasons: tuple[str, ...]
) -> None:
    for exports in ({"us": first, "eu": second}, {"eu": second, "us": first}):
        merged = merge_exports(exports)
        assert merged.oldest == first, section
        assert merged.ports == ports, section
        assert tuple(one.reason for one in merged.conflicts) == reasons, section
        assert all("us" in one.message and "eu" in one.message for one in merged.conflicts), section


def test_exports_of_equal_age_are_ordered_by_cluster_name() -> None:
    assert merge_exports({"us": export(OLD, headless=True), "eu": export(OLD)}).oldest == export(OLD)


def test_where_endpoints_have_a_port_is_no_conflict() -> None:
    elsewhere = ExportedPort(name="http", port=80, target=8080)
    assert not merge_exports({"eu": export(OLD), "us": export(NEW, elsewhere)}).conflicts
