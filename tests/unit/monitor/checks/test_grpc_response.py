# SPDX-License-Identifier: Apache-2.0
"""The parser of gRPC health responses, with scripted and with random HTTP/2 frames."""

from contextlib import suppress

import hpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gtm.model.document.health_check import HealthCheck
from gtm.monitor.checks.grpc_health import HealthCall
from gtm.monitor.checks.target import CheckFailedError

CHECK = HealthCheck(protocol="GRPC")


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def goaway(last_stream, error_code=0):
    return frame(7, 0, 0, last_stream.to_bytes(4) + error_code.to_bytes(4))


def response(message=b"\x08\x01", status="200", trailers=(("grpc-status", "0"),)):
    encoder = hpack.Encoder()
    return [
        frame(4, 0, 0),
        frame(1, 4, 1, encoder.encode([(":status", status)])),
        frame(0, 0, 1, b"\0" + len(message).to_bytes(4) + message),
        frame(1, 5, 1, encoder.encode(trailers)),
    ]


def passes(frames, read_bytes=4096):
    call, data = HealthCall(CHECK, "target", []), b"".join(frames)
    return any(call.receive(data[start : start + read_bytes]) for start in range(0, len(data), read_bytes))


@given(st.integers(1, 4), st.sampled_from([1, 2**31 - 1]), st.integers(1, 100))
def test_a_graceful_goaway_lets_the_call_finish(position, last_stream, read_bytes):
    frames = response()
    frames.insert(position, goaway(last_stream))
    assert passes(frames, read_bytes)


@pytest.mark.parametrize("rejection", [goaway(0), goaway(1, error_code=2), frame(3, 0, 1, (7).to_bytes(4))])
def test_a_rejected_call_fails(rejection):
    with pytest.raises(CheckFailedError, match="gRPC UNAVAILABLE"):
        passes([frame(4, 0, 0), rejection])


FRAMES = st.builds(
    frame,
    st.integers(0, 11),
    st.sampled_from([0, 1, 4, 5, 8, 0x2D]),
    st.integers(0, 3),
    st.binary(max_size=18),
)
FIELDS = st.tuples(
    st.sampled_from(["grpc-status", "content-length", ":status", "", "X"]), st.binary(max_size=6)
)


@given(st.integers(0, 4), st.lists(FRAMES, max_size=3))
def test_random_frames_raise_no_unexpected_error(position, extra_frames):
    frames = response()
    frames[position:position] = extra_frames
    with suppress(CheckFailedError):
        passes(frames)


@given(st.dictionaries(st.integers(0, len(b"".join(response())) - 1), st.integers(0, 255), max_size=4))
def test_corrupt_bytes_raise_no_unexpected_error(changes):
    data = bytes(changes.get(index, byte) for index, byte in enumerate(b"".join(response())))
    with suppress(CheckFailedError):
        passes([data])


@given(st.binary(max_size=12), st.text(max_size=4), st.lists(FIELDS, max_size=3))
def test_only_a_serving_response_passes(message, status, trailers):
    with suppress(CheckFailedError):
        if passes(response(message, status, trailers)):
            assert ("grpc-status", b"0") in trailers
            assert message
