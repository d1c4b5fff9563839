# SPDX-License-Identifier: Apache-2.0
"""An upgrade leaves the TCP filter chains that admit the same callers identical, so their sessions survive.

`tcp_chains.json` has the digests that commit b170e2cc computed for each chain that admitted anyone.
"""

import hashlib
import json
from pathlib import Path

import pytest
from envoy.config.listener.v3.listener_pb2 import Listener

from gtm.xds.resource import LISTENER, SIDECAR
from gtm.xds.resources.listener.tcp_sessions import carries_sessions
from gtm.xds.sidecar.inbound import unpack_resources
from tests.golden.render import assignment_of, published, rewritten_sidecar

BEFORE = json.loads((Path(__file__).parent / "tcp_chains.json").read_text())
CHANGED_ADMISSION = {
    "tcp-denied-address": ["port:5433 192.168.0.0"],
    "old-bootstrap-single-active": ["port:15432"],  # the bootstrap is below the minimum version
}


def chain_digests(case):
    """Return the listener and source address of each chain with sessions, by its digest."""
    listeners = list(published(case).snapshot.of(LISTENER).values())
    for packed in assignment_of(case).of(SIDECAR).values():
        listeners += [
            each for each in unpack_resources(rewritten_sidecar(packed)) if each.type_url == LISTENER
        ]
    digests = {}
    for listener in listeners:
        for chain in filter(carries_sessions, Listener.FromString(listener.body).filter_chains):
            source = "".join(cidr.address_prefix for cidr in chain.filter_chain_match.source_prefix_ranges)
            digest = hashlib.sha256(chain.SerializeToString(deterministic=True)).hexdigest()[:12]
            digests[digest] = f"{listener.name} {source}".strip()
    return digests


@pytest.mark.parametrize("case", BEFORE)
def test_only_chains_whose_admission_changes_are_drained(case):
    kept = chain_digests(case)
    drained = [label for digest, label in BEFORE[case].items() if digest not in kept]
    assert drained == CHANGED_ADMISSION.get(case, [])
