# SPDX-License-Identifier: Apache-2.0
"""Client status shows NACK messages, but never secrets (point 38)."""

import pytest

from gtm.xds.protocol.client_status import MAX_MESSAGE_LENGTH, redact, stream_client_status
from gtm.xds.protocol.subscription import Variant
from gtm.xds.resource import CLUSTER, ENDPOINT
from tests.unit.xds.protocol.dialogue import Dialogue

SECRET_TEXT = "MIIEvQIBADANBgkqhkiG9w0BAQEFAASC"
KEY = f"-----BEGIN PRIVATE KEY-----\n{SECRET_TEXT}\n-----END PRIVATE KEY-----\n"


@pytest.mark.parametrize(
    "message",
    [
        f"bad secret: {KEY} in x",
        f"cut off: -----BEGIN EC PRIVATE KEY-----\n{SECRET_TEXT}",
        f'private_key {{ inline_string: "{SECRET_TEXT}\\"more" }}',
        f'private_key {{ inline_bytes: "{SECRET_TEXT}',
        f'{{"privateKey":{{"inlineBytes":"{SECRET_TEXT}"}}}}',
        f"blob {SECRET_TEXT * 3} end",
        f"""script load error: [string "local key="{SECRET_TEXT}" end"]:1: '<eof>' expected near 'end' """,
        f"""script load error: [string "x..."]:3: unfinished string near '"{SECRET_TEXT}' """,
        f'inline_code: "{SECRET_TEXT}"',
        "x" * 490 + KEY,
    ],
)
def test_secrets_are_redacted_from_a_nack_message(message: str) -> None:
    shown = redact(message)
    assert SECRET_TEXT[:16] not in shown
    assert len(shown) <= MAX_MESSAGE_LENGTH


def test_point_38_a_nack_message_without_secrets_is_not_redacted() -> None:
    message = 'Error adding/updating cluster(s) shop/web|egress: invalid path "/a/b"'
    assert redact(message) == message


def test_point_38_long_messages_are_cut() -> None:
    assert len(redact("word " * 1000)) == MAX_MESSAGE_LENGTH


def test_client_status_separates_acked_nacked_and_pending_resources() -> None:
    client = Dialogue(Variant.DELTA, {CLUSTER: {"a": "1"}, ENDPOINT: {"a": "1"}})
    client.say(CLUSTER)
    client.say(ENDPOINT, ("a",))
    clusters, endpoints = client.heard(), client.heard()
    under_way = stream_client_status(client.state, client.view, connected=True)
    assert under_way.synced_version_by_type == {}
    assert under_way.acked_by_type == {CLUSTER: {}, ENDPOINT: {}}
    client.nack(clusters)
    client.ack(endpoints)
    status = stream_client_status(client.state, client.view, connected=True)
    assert client.view is not None
    assert status.synced_version_by_type == {ENDPOINT: client.view.of(ENDPOINT).version}
    assert status.acked_by_type == {CLUSTER: {}, ENDPOINT: {"a": "1"}}
    assert status.nacks_by_type[CLUSTER].rejected_version_by_name == {"a": "1"}
    client.publish({CLUSTER: {"a": "2"}, ENDPOINT: {"a": "1"}})
    client.ack(client.heard())
    assert stream_client_status(client.state, client.view, connected=True).nacks_by_type == {}


def test_an_unwanted_change_does_not_make_a_client_seem_behind() -> None:
    client = Dialogue(Variant.SOTW, {ENDPOINT: {"a": "1"}})
    client.say(ENDPOINT, ("a",))
    client.ack(client.heard(), ("a",))
    client.publish({ENDPOINT: {"a": "1", "b": "1"}})
    assert client.silent()
    assert client.view is not None
    status = stream_client_status(client.state, client.view, connected=True)
    assert status.synced_version_by_type == {ENDPOINT: client.view.of(ENDPOINT).version}
