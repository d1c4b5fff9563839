# SPDX-License-Identifier: Apache-2.0
"""The patterns remove exactly the names that a CGI-style server could mistake for a vouched header."""

import re

from hypothesis import given
from hypothesis import strategies as st

from gtm.xds.resources.vouched_headers import untrusted_pattern

STANDARD = ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-client-cert", "x-request-id"]
OWN = ["x-gtm-hops", "x-gtm-host", "x-gtm-source", "x-gtm-subset", "x-gtm-peer", "x-gtm-peer-address"]


@st.composite
def names(draw):
    name = draw(st.sampled_from([*STANDARD, *OWN, "x-envoy-internal", "x-forwarded-host", "x-api-key"]))
    separators = st.sampled_from("-" * 20 + "_.!#$%&'*+^`|~a1")
    name = "".join(draw(separators) if character == "-" else character for character in name)
    cut = draw(st.sampled_from([None, None, -1, -4]))
    return draw(st.sampled_from(["", "", "", "a"])) + name[:cut] + draw(st.sampled_from(["", "", "s", "_a"]))


@given(names(), st.sets(st.sampled_from(OWN)))
def test_a_name_is_removed_unless_it_is_ordinary_or_kept(name, kept):
    read_as = re.sub("[^a-z0-9]", "-", name)
    if read_as.startswith("x-gtm-"):
        is_removed = name not in kept
    else:
        is_removed = name != read_as and (read_as in STANDARD or read_as.startswith("x-envoy-"))
    assert bool(re.fullmatch(untrusted_pattern(kept), name)) == is_removed
