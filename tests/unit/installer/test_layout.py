# SPDX-License-Identifier: Apache-2.0
import pytest

from gtm.installer.fleet_file import FleetFile
from gtm.installer.layout import describe_layout


def describe(regions, control_plane=3, **fields):
    clusters = [
        {"name": f"c{index}", "context": "any", "region": region, "control_plane": index < control_plane}
        for index, region in enumerate(regions.split())
    ]
    return "\n".join(
        describe_layout(FleetFile.model_validate({"domain": "gtm.test", "clusters": clusters, **fields}))
    )


def test_three_regions_have_no_warning():
    assert (
        describe("eu us ap") == "This layout survives the loss of any one cluster, with automatic failover."
    )


@pytest.mark.parametrize(
    ("regions", "control_plane", "expected"),
    [
        ("eu", 1, "does not survive the loss of its only cluster"),
        ("eu", 1, "etcd has one member"),
        ("eu us", 2, "if any one cluster is lost, etcd loses its quorum"),
        ("eu us", 2, "DNS answers still move"),
        ("eu us", 1, "c1 has no etcd member, so it cannot take over"),
        ("eu us", 1, "No name server remains"),
        ("eu us ap", 1, "survives the loss of cluster c1 or c2"),
        ("eu eu eu", 3, "survives the loss of any one cluster"),
        ("eu eu eu", 3, "does not survive the loss of its only region"),
        ("eu eu us", 3, "if cluster c2 is lost, it stays in the routing plan"),
        ("eu eu us", 3, "if region eu is lost, etcd loses its quorum"),
        ("eu us ap eu", 3, "survives the loss of region eu"),
    ],
)
def test_losses(regions, control_plane, expected):
    assert expected in describe(regions, control_plane)


def test_an_existing_etcd_replaces_neither_witnesses_nor_managers():
    text = describe("eu us", 1, etcd={"endpoints": ["etcd.test:2379"]})
    assert "if cluster c0 is lost, no manager remains" in text
    assert "witnesses at 2 other sites" in text
    assert "a quorum in your etcd" in text
