# SPDX-License-Identifier: Apache-2.0
"""The stored forms of hook orders, permits and results, which other releases' managers and agents read."""

from pathlib import Path

import msgspec
import pytest

from gtm.federation.bundle import parse_bundle
from gtm.identity.signed_text import SignedText, verify_signed_text
from gtm.identity.spiffe_id import MANAGER, allow_kinds
from gtm.identity.svid import load_pem_chain
from gtm.model.hook import PERMIT_PURPOSE, HookOrder, HookPermit, HookResult, HookRole, HookState
from gtm.store import hook_keys
from gtm_agent.hooks.runner import execution_id
from tests.support.pki import CONTROL

GOLDEN = Path(__file__).parent / "golden" / "hooks"
ORDER = HookOrder(
    id="run-1-4-1",
    cluster="us",
    namespace="shop",
    name="db-promote",
    role=HookRole.PROMOTE,
    plan="shop",
    from_cluster="eu",
    to_cluster="us",
    fenced=True,
    service="shop/db",
    demote_output="7:1:0/A00028",
    lineage="a1",
)
PERMIT = HookPermit(order=ORDER, nonce="b2")
RECORDS = {
    "order": ORDER,
    "running": HookResult(state=HookState.RUNNING, timeout_s=300.0, claimant="b2"),
    "succeeded": HookResult(state=HookState.SUCCEEDED, output="7:1:0/A00028"),
    "failed": HookResult(state=HookState.FAILED, reason="code 1", data_age_s=1.5, log_tail="no heartbeat\n"),
    "not-started": HookResult(state=HookState.NOT_STARTED, reason="cancelled"),
    "unknown": HookResult(state=HookState.UNKNOWN, reason="no record"),
}


def read(name):
    return (GOLDEN / f"{name}.json").read_bytes().rstrip(b"\n")


@pytest.mark.parametrize("name", RECORDS)
def test_a_record_matches_its_golden_file(name):
    assert msgspec.json.encode(RECORDS[name]) == read(name)
    assert msgspec.json.decode(read(name), type=type(RECORDS[name])) == RECORDS[name]


def test_a_stored_permit_still_verifies():
    signed = msgspec.json.decode(read("permit"), type=SignedText)
    bundle = parse_bundle(read("bundle").decode(), CONTROL)
    leaf = load_pem_chain(signed.chain.encode())[0]
    valid_at = leaf.not_valid_before_utc + (leaf.not_valid_after_utc - leaf.not_valid_before_utc) / 2
    assert allow_kinds(CONTROL, MANAGER)(verify_signed_text(signed, PERMIT_PURPOSE, bundle, valid_at))
    assert msgspec.json.decode(signed.text, type=HookPermit) == PERMIT
    assert msgspec.json.encode(PERMIT).decode() == signed.text


def test_an_upgraded_agent_finds_the_records_of_a_running_hook():
    assert hook_keys.order("us", ORDER.id) == "hooks/us/run-1-4-1/order"
    assert hook_keys.permit("us", ORDER.id) == "hooks/us/run-1-4-1/permit"
    assert hook_keys.result("us", ORDER.id) == "witnesses/us/hooks/run-1-4-1"
    assert execution_id(ORDER) == "e17dd01610e1c6aa"
