# SPDX-License-Identifier: Apache-2.0
"""Places the TXT records of ACME challenges beside a zone's names. Pure.

An ordinary record at `_acme-challenge.a.apps` would make `a.apps` exist, and so take it and all names below
it from the wildcard `*.apps` (RFC 4592 section 2.2). Challenges are therefore not among a zone's nodes, and
only a query for their exact name finds them. A secondary has no such records, so a transfer copies the
wildcard to the names that the challenge hides.

Invariant: a challenge changes no other name's answer. On a secondary, its ancestors that did not exist become
empty non-terminals, and names below a literal `*` label of a copy match no wildcard.
"""

from msgspec.structs import replace

from gtm.dns.answer_table.table import AnswerTable, ZoneTable
from gtm.dns.protocol.message import RRType
from gtm.dns.protocol.name import MAX_NAME, WILDCARD, ancestors, name_to_text, parent_of
from gtm.dns.records.node import Node, Records

_TTL_S = 0
"""A resolver that has just validated one site must not use its cached values for the next site."""


def obstacle(zone: ZoneTable, lower_name: bytes) -> str:
    """Return why a zone cannot have a challenge at this name, with the fix, or ''."""
    for ancestor in reversed(ancestors(lower_name, zone.origin.lower())):
        node = zone.nodes.get(ancestor)
        if node is None:
            wildcard = WILDCARD + parent_of(ancestor)
            # A copy of these records would hide the challenge from a secondary.
            types = zone.nodes[wildcard].sets if wildcard in zone.nodes else {}
            if RRType.DNAME in types:
                return f"{name_to_text(wildcard)} has a DNAME; remove it (RFC 6672 section 3.3)"
            if RRType.NS in types:
                return f"{name_to_text(wildcard)} has NS records; remove them (RFC 4592 section 4.2)"
            break
        if node.cut:
            return f"{name_to_text(ancestor)} is delegated; remove its NS records, or update its servers"
        if ancestor != lower_name and RRType.DNAME in node.sets:
            return f"{name_to_text(ancestor)} has a DNAME; remove it, or update its target"
        if ancestor == lower_name and (RRType.CNAME in node.sets or node.steered):
            return "the name has a CNAME or is a service's host; remove that, or update the CNAME's target"
    return ""


def challenge_node(table: AnswerTable, zone: ZoneTable, lower_name: bytes) -> Node | None:
    """Return a name's node with its challenges added, or None if it serves none."""
    rdatas = table.challenges.get(zone.origin.lower(), {}).get(lower_name) if table.challenges else None
    if not rdatas or obstacle(zone, lower_name):
        return None
    node = zone.nodes.get(lower_name, Node())
    static = node.sets[RRType.TXT].rdatas if RRType.TXT in node.sets else ()
    records = Records(_TTL_S, tuple(dict.fromkeys((*static, *rdatas))))
    return replace(node, sets={**node.sets, RRType.TXT: records})


def transferred_challenge_nodes(table: AnswerTable, zone: ZoneTable) -> dict[bytes, Node]:
    """Return the nodes that a transfer adds to the zone's, or has instead of them."""
    apex = zone.origin.lower()
    challenges: dict[bytes, Node] = {}
    copies: dict[bytes, Node] = {}
    for name in table.challenges.get(apex, ()):
        if (node := challenge_node(table, zone, name)) is None:
            continue
        challenges[name] = node
        path = ancestors(name, apex)
        new_names = [each for each in path if each not in zone.nodes]
        if (wildcard := zone.nodes.get(WILDCARD + path[len(new_names)])) is not None:
            copies |= dict.fromkeys((*new_names, *(WILDCARD + each for each in new_names)), wildcard)
    return {name: node for name, node in copies.items() if len(name) <= MAX_NAME} | challenges
