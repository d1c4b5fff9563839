# SPDX-License-Identifier: Apache-2.0
"""The status conditions of a ServiceImport during and after the creation of its objects."""

from collections.abc import Iterator, Sequence

import msgspec
import pytest

from gtm.model.ids import ServiceKey
from gtm.model.multicluster_service import (
    DirectEndpoints,
    GatewayAddressesOnPort,
    ImportedPort,
    ImportedService,
)
from gtm_agent.kubernetes.service_import import (
    ImportedObject,
    ImportObjectKind,
    LocalEgressEndpoints,
    plan_import_writes,
    with_transition_times,
)

KEY = ServiceKey("shop", "db")
PORT = ImportedPort(name="http", port=80, at=0)
OPEN = (GatewayAddressesOnPort(port=9080, addresses=("10.244.8.1",)),)
EARLY, LATE = "2026-01-01T00:00:00Z", "2026-02-01T00:00:00Z"
PLAIN = ImportedService(clusters=("us",), ports=(PORT,))
HEADLESS = ImportedService(clusters=("us",), ports=(PORT,), headless=True)


class Cluster:
    """Keeps objects as an API server does that gives Services addresses of these families."""

    def __init__(self, *families: str) -> None:
        self.families = families
        self.held: dict[ImportObjectKind, dict[str, ImportedObject]] = {kind: {} for kind in ImportObjectKind}

    def write(
        self, told: ImportedService, doors: LocalEgressEndpoints, now: str = EARLY
    ) -> Iterator[tuple[str, str, str]]:
        """Write all that there is to write; each Ready on the way: status, reason, since when."""
        while step := next(plan_import_writes(KEY, told, self.held, doors, "v1beta1"), None):
            if step.manifest is None:
                del self.held[step.kind][step.name]
                continue
            made = msgspec.convert(with_transition_times(step.manifest, step.existing, now), ImportedObject)
            if step.kind is ImportObjectKind.SERVICE:
                address = "None" if told.headless else "10.96.0.7"
                spec = {"clusterIP": address, "clusterIPs": [address], "ipFamilies": list(self.families)}
                assert isinstance(made.spec, dict)
                made = msgspec.structs.replace(made, spec={**made.spec, **spec})
            self.held[step.kind][step.name] = made
            if step.kind is ImportObjectKind.ROOT:
                (ready,) = made.conditions
                assert ready.type == "Ready"
                yield ready.status, ready.reason, ready.last_transition_time


def test_an_import_is_ready_once_all_of_it_is_there() -> None:
    cluster = Cluster("IPv4")
    said = list(cluster.write(PLAIN, OPEN))
    assert said[0] == ("False", "Pending", EARLY)
    assert said[-1] == ("True", "Ready", EARLY)
    assert [status for status, *_ in said].count("True") == 1, "not before the last object"
    other = msgspec.structs.replace(PLAIN, clusters=("ap", "us"))
    assert list(cluster.write(other, OPEN, LATE)) == [("True", "Ready", EARLY)], "it was ready all the time"
    assert not list(cluster.write(other, (), LATE)), "no gateway is open just now: all stays"


@pytest.mark.parametrize(
    ("told", "doors", "families", "reason"),
    [
        (PLAIN, (), ["IPv4"], "NoGateway"),
        (PLAIN, None, ["IPv4"], "NoGateway"),
        (PLAIN, OPEN, ["IPv6"], "IPFamilyNotSupported"),
        (PLAIN, OPEN, ["IPv6", "IPv4"], "Ready"),
        (HEADLESS, (), ["IPv4", "IPv6"], "Ready"),
    ],
    ids=["none open", "none at all", "no common family", "one common family", "headless, without endpoints"],
)
def test_an_import_reports_why_it_is_not_ready(
    told: ImportedService, doors: LocalEgressEndpoints, families: Sequence[str], reason: str
) -> None:
    *_, (status, why, _) = Cluster(*families).write(told, doors)
    assert (status, why) == (str(reason == "Ready"), reason)


def test_an_import_is_not_ready_while_its_service_is_recreated() -> None:
    cluster = Cluster("IPv4")
    direct = {"us": DirectEndpoints(ports={"http": 80}, endpoints=(("db-0", "10.1.0.1"),))}
    list(cluster.write(msgspec.structs.replace(HEADLESS, direct=direct), OPEN))
    said = list(cluster.write(PLAIN, OPEN, LATE))
    assert said[0] == ("False", "Pending", LATE)
    assert said[-1] == ("True", "Ready", LATE)
