# SPDX-License-Identifier: Apache-2.0
"""What is taken over from one reading of the documents to the next, and what isn't."""

from gtm.model.part import Metadata
from gtm.model.world import World
from gtm.policy.memo import Memo
from gtm.xds.policies import read_policies
from tests.support.policy_documents import with_documents, written


def test_equal_documents_in_another_order_are_read_anew() -> None:
    def keys(parts: list[Metadata]) -> str:
        return "".join(parts[0].labels)

    memo = Memo()
    for order in ("ab", "ba"):
        memo = memo.following()
        assert memo.call("", keys, [Metadata(name="a", labels=dict.fromkeys(order, ""))]) == order


def test_a_changed_document_makes_no_other_services_policy_anew() -> None:
    kinds = ("GlobalService", "DestinationRule", "VirtualService", "AuthorizationPolicy", "Telemetry")
    world, memo = with_documents(World(), [written(kind, name) for kind in kinds for name in "ab"]), Memo()
    (first, _), _ = read_policies(world, (), memo)
    for kind in kinds:
        world, memo = with_documents(world, [written(kind, "b", number=2)]), memo.following()
        assert read_policies(world, (), memo)[0][0] is first
