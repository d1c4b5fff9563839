# SPDX-License-Identifier: Apache-2.0
"""What managers and agents of other releases say of drills is understood: a signed order, and an answer."""

from pathlib import Path

import msgspec

from gtm.federation.bundle import parse_bundle
from gtm.identity.signed_text import SignedText
from gtm.model.drill_order import ORDER_LIFETIME_S, DrillReport, FaultOrder, FaultOrderResult
from gtm_agent.drills.verify import read_order
from tests.support.pki import CONTROL

GOLDEN = Path(__file__).parent / "golden" / "drills"


def read(name: str) -> bytes:
    return (GOLDEN / f"{name}.json").read_bytes().rstrip(b"\n")


def test_a_signed_order_is_believed_and_written_the_same() -> None:
    text = msgspec.json.decode(read("order"), type=SignedText).text
    signed_s = msgspec.json.decode(text)["signed_s"]
    order = read_order(read("order"), parse_bundle(read("bundle").decode(), CONTROL), signed_s + 1)
    assert order == FaultOrder(
        drill="drill-20261217-100000-1a2b",
        number=2,
        cluster="eu-1",
        fault={"type": "gtm", "fault": "error", "cluster": "eu-1", "status": 503, "share": "100%"},
        signed_s=signed_s,
        until_s=signed_s + ORDER_LIFETIME_S,
    )
    assert msgspec.json.encode(order).decode() == text


def test_an_agents_answers_are_read_and_written_the_same() -> None:
    report = msgspec.json.decode(read("report"), type=DrillReport)
    assert report.allow == ("error", "kill-backend")
    refused = FaultOrderResult(
        refused="delay isn't allowed here", until_s=report.answers.popitem()[1].until_s
    )
    report = msgspec.json.decode(read("report"), type=DrillReport)
    assert report.answers["drill-20261217-100000-1a2b-3"] == refused
    assert msgspec.json.encode(report) == read("report")
