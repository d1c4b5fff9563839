# SPDX-License-Identifier: Apache-2.0
"""Signatures, Slack text, the allow-list and retries, against receivers on loopback."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest
from prometheus_client import CollectorRegistry, Counter
from pydantic import ValidationError

from gtm.control.notify.message import (
    EVENT_TYPES,
    Notification,
    NotificationMessage,
    parse_webhook_secrets,
    signed_headers,
    slack_body,
)
from gtm.control.notify.notifier import Notifier
from gtm.control.notify.records import CURSORS, DeliveryCursor, log_key
from gtm.control.notify.sender import Sender
from gtm.control.notify.settings import DestinationSettings, NotificationSettings
from gtm.control.notify.webhook import NotDelivered, WebhookClient
from gtm.runtime.retry import Backoff
from gtm.store.leader_election import Election, leading_gauge
from gtm.store.memory import MemoryStore
from gtm.store.protocol import Put
from tests.support.waiting import until
from tests.support.webhooks import SECRET, TOKEN, Receiver, destination

LOOPBACK = ("127.0.0.0/8",)


def notification(number=1, summary="text"):
    return Notification(
        id=f"msg_{number}", at_s=0, message=NotificationMessage(type=f"test.{number}", summary=summary)
    )


def webhook(directory, url, allowed=LOOPBACK, lookup=lambda _name: ["127.0.0.1"], **changes):
    return WebhookClient(DestinationSettings(**destination(directory, url, **changes)), allowed, lookup)


def test_the_signature_matches_the_test_vector_of_standard_webhooks():
    secrets = parse_webhook_secrets("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
    headers = signed_headers("msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, b'{"test": 2432232314}', secrets)
    assert headers["webhook-signature"] == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


def test_slack_text_stays_text():
    body = json.loads(slack_body(notification(summary="<!channel> <http://a|b> &lt; @here [a](b) ann@shop")))
    assert body["mrkdwn"] is False
    assert body["text"].splitlines()[0] == (
        "&lt;!channel&gt; &lt;http://a|b&gt; &amp;lt; @\u200bhere [a]\u200b(b) ann@shop"
    )


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"format": "slack", "url": f"https://chat.test/{TOKEN}"}, "must be in a file"),
        ({"url": f"https://hooks.slack.com/{TOKEN}", "secret_file": "s"}, "contains a credential"),
        ({"url": f"https://ann:{TOKEN}@hooks.test/", "secret_file": "s"}, "contains a credential"),
        ({"url": f"https://hooks.test:{TOKEN}/", "secret_file": "s"}, "must be one URL"),
        ({"url": "https://hooks.test/"}, "secret_file: is missing"),
    ],
)
def test_unsafe_settings_are_rejected_without_repeating_them(settings, error):
    with pytest.raises(ValidationError, match=error) as raised:
        DestinationSettings(name="ops", **settings)
    assert TOKEN not in str(raised.value)


async def test_files_are_read_as_people_save_them_and_again_for_each_attempt(tmp_path):
    async with Receiver().running() as receiver:
        client = webhook(tmp_path, receiver.url)
        (tmp_path / "ops.url").write_text(f"\ufeff{receiver.url} \r\n\r\n")
        (tmp_path / "ops.secret").write_text(f"\ufeff{SECRET}\r\n{'A' * 32}\r\n")
        await client.send(notification())
    assert receiver.all_signed()
    assert receiver.all_signed(bytes(24))
    assert receiver.accepted == [
        {"type": "test.1", "timestamp": "1970-01-01T00:00:00Z", "data": {"summary": "text"}}
    ]


@pytest.mark.parametrize("file", ["ops.url", "ops.secret"])
@pytest.mark.parametrize(
    "content", [b"", f"{TOKEN}!".encode(), f"{SECRET}é".encode("latin-1"), b"A" * 20_000]
)
def test_a_bad_file_is_named_but_not_quoted(tmp_path, file, content):
    client = webhook(tmp_path, "http://127.0.0.1/")
    (tmp_path / file).write_bytes(content)
    with pytest.raises(NotDelivered, match=f"^{file[4:]}_file: ") as raised:
        client.read_files()
    assert TOKEN not in str(raised.value)


@pytest.mark.parametrize("host", ["127.0.0.1", "hooks.test"])
async def test_the_allow_list_applies_to_the_resolved_address(tmp_path, host):
    async with Receiver().running() as receiver:
        url = receiver.url.replace("127.0.0.1", host)
        with pytest.raises(NotDelivered, match="allowed_networks"):
            await webhook(tmp_path, url, allowed=["127.0.0.2/32"]).send(notification())
        assert receiver.attempts == []
        await webhook(tmp_path, url).send(notification())
    assert receiver.attempts[0][0]["host"] == f"{host}:{receiver.port}"


async def test_a_redirect_is_a_failure(tmp_path):
    async with (
        Receiver().running() as other,
        Receiver(f"307 Moved\r\nLocation: {other.url}").running() as first,
    ):
        with pytest.raises(NotDelivered, match="redirects are not followed"):
            await webhook(tmp_path, first.url).send(notification())
    assert other.attempts == []


@pytest.mark.parametrize(
    ("response", "timeout"), [(None, "200ms"), ("garbage", "45s"), ("404 Not Found", "45s")]
)
async def test_no_error_contains_the_url(tmp_path, response, timeout):
    async with Receiver(response=response).running() as receiver:
        with pytest.raises(NotDelivered) as raised:
            await webhook(tmp_path, receiver.url, timeout=timeout).send(notification())
    assert TOKEN not in str(raised.value)
    assert raised.value.__cause__ is None


async def logged(*numbers):
    store = MemoryStore()
    puts = [Put(log_key(each), msgspec.json.encode(notification(each))) for each in numbers]
    await store.commit([], [*puts, Put(CURSORS + "ops", msgspec.json.encode(DeliveryCursor(sequence=0)))])
    return store


@asynccontextmanager
async def sending(store, client, pause, senders=None):
    registry = CollectorRegistry()
    election = Election(store, "notify-ops", "manager", leading_gauge(registry))
    outcomes = Counter("outcomes", "", ["destination", "result"], registry=registry)
    sender = Sender(store, "ops", client, election, outcomes, Backoff(1, 60, jitter_fraction=0, sleep=pause))
    if senders is not None:
        senders.append(sender)
    task = asyncio.create_task(sender.run())
    try:
        await until(lambda: election.leading)
        sender.wake.set()
        yield registry
    finally:
        task.cancel()
        await asyncio.wait([task])


async def test_retries_keep_the_order_and_the_id_and_honour_retry_after(tmp_path):
    delays = []

    async def pause(seconds):
        delays.append(seconds)

    responses = ("500 Error", "429 Slow\r\nRetry-After: 120", "400 Bad")
    async with (
        Receiver(*responses).running() as receiver,
        sending(await logged(1, 2), webhook(tmp_path, receiver.url), pause),
    ):
        await until(lambda: len(receiver.accepted) == 2)
    assert receiver.ids() == ["msg_1"] * 4 + ["msg_2"]
    assert delays == [1, 120, 4]


async def test_overflow_and_corruption_are_reported_to_the_destination(tmp_path):
    store = await logged(8, 10)
    await store.commit([], [Put(log_key(9), b"{")])
    async with (
        Receiver().running() as receiver,
        sending(store, webhook(tmp_path, receiver.url), None) as registry,
    ):
        await until(lambda: len(receiver.accepted) == 4)
    assert receiver.types() == ["notifications.dropped", "test.8", "notifications.dropped", "test.10"]
    assert receiver.accepted[0]["data"]["dropped"] == 7
    assert registry.get_sample_value("outcomes_total", {"destination": "ops", "result": "dropped"}) == 8


async def test_a_drills_result_that_an_earlier_release_queued_loses_its_url_secrets(tmp_path):
    link, store = "see http://a.test/?token=s3cret", await logged(1)
    message = NotificationMessage(type="drill.ended", summary=link, details=(link,))
    await store.commit(
        [], [Put(log_key(1), msgspec.json.encode(Notification(id="1", at_s=0, message=message)))]
    )
    async with Receiver().running() as receiver, sending(store, webhook(tmp_path, receiver.url), None):
        await until(lambda: receiver.accepted)
    shown = "see http://a.test/?token=redacted"
    assert receiver.accepted[0]["data"] == {"summary": shown, "details": [shown]}


async def test_a_manager_that_cannot_reach_the_destination_lets_another_try(tmp_path):
    store, resigned = await logged(1), asyncio.Event()

    async def pause(_seconds):
        if not (await store.list("elections/")).entries:
            resigned.set()
            await asyncio.Event().wait()

    async with (
        Receiver().running() as receiver,
        sending(store, webhook(tmp_path, receiver.url, lookup=lambda _name: []), pause),
    ):
        await until(resigned.is_set)
        async with sending(store, webhook(tmp_path, receiver.url), pause):
            await until(lambda: receiver.ids() == ["msg_1"])


async def no_pause(_seconds):
    pass


async def test_rejected_messages_are_set_aside_once_a_later_one_is_accepted(tmp_path):
    store, rejections = await logged(1, 2, 3, 4), {"test.1": "422 No", "test.2": "413 Too Large"}
    async with (
        Receiver(by_type=rejections).running() as receiver,
        sending(store, webhook(tmp_path, receiver.url), no_pause) as registry,
    ):
        await until(lambda: len(receiver.accepted) == 2)
    assert receiver.ids() == ["msg_1"] * 3 + ["msg_2"] * 3 + ["msg_3", "msg_4"]
    assert registry.get_sample_value("outcomes_total", {"destination": "ops", "result": "set_aside"}) == 2
    settings = NotificationSettings(destinations=[destination(tmp_path, receiver.url)])
    notifier = Notifier(
        store, settings, LOOPBACK, CollectorRegistry(), make_election=str, is_store_connected=bool
    )
    await notifier._check_cursors()
    (alert,) = notifier.faults
    assert "ops kept rejecting a notification of type test.1 (status 422). Skipped: 2." in alert


@pytest.mark.parametrize("status", [400, 401, 403, 404, 410, 422, 429, 500])
async def test_a_destination_that_rejects_everything_for_a_while_loses_nothing(tmp_path, status):
    receiver, pauses = Receiver(response=f"{status} No"), []

    async def pause(seconds):
        pauses.append(seconds)
        if len(pauses) == 8:
            receiver.response = "200 OK"

    async with receiver.running(), sending(await logged(1, 2, 3), webhook(tmp_path, receiver.url), pause):
        await until(lambda: "test.3" in receiver.types())
    assert receiver.types() == ["test.1", "test.2", "test.3"]
    assert receiver.ids().count("msg_3") == (4 if status in {400, 422} else 1)


async def test_a_new_message_does_not_wait_for_the_retry_of_a_rejected_one(tmp_path):
    store, senders, waiting = await logged(1), [], asyncio.Event()

    async def pause(seconds):
        if seconds == 60:
            waiting.set()
            await asyncio.Event().wait()

    async with (
        Receiver(by_type={"test.1": "422 No"}).running() as receiver,
        sending(store, webhook(tmp_path, receiver.url), pause, senders),
    ):
        await until(waiting.is_set)
        await store.commit([], [Put(log_key(2), msgspec.json.encode(notification(2)))])
        senders[0].note_newest(2)
        await until(lambda: receiver.types() == ["test.2"])


async def test_a_destination_gets_only_its_event_types_and_the_overflow_notice(tmp_path):
    store, types = (
        await logged(),
        ["address.failed", "rollout.ended", "cluster.recovered", "cluster.failover"],
    )
    for number, event_type in enumerate(types, 2):
        entry = Notification(
            id=f"msg_{number}", at_s=0, message=NotificationMessage(type=event_type, summary="")
        )
        await store.commit([], [Put(log_key(number), msgspec.json.encode(entry))])
    async with (
        Receiver().running() as receiver,
        sending(store, webhook(tmp_path, receiver.url, events=["cluster.failover", "rollout.*"]), None),
    ):
        await until(lambda: "cluster.failover" in receiver.types())
    assert receiver.types() == ["notifications.dropped", "rollout.ended", "cluster.failover"]


def test_a_misspelt_event_type_is_rejected(tmp_path):
    with pytest.raises(ValidationError, match=r"'failover' matches no event type; the types are cluster"):
        webhook(tmp_path, "http://127.0.0.1/", events=["failover"])


def test_the_guide_lists_the_event_types_that_can_be_chosen():
    guide = (Path(__file__).parents[4] / "docs/operations/monitor.md").read_text()
    first_cells = " ".join(re.findall(r"^\| (`.*?) \|", guide, re.MULTILINE))
    assert set(re.findall(r"\w+\.\w+", first_cells)) == set(EVENT_TYPES)


def test_a_cursor_without_set_aside_messages_has_the_format_of_0_2_0():
    stored = b'{"sequence":7,"error":"status 422"}'
    assert msgspec.json.encode(msgspec.json.decode(stored, type=DeliveryCursor)) == stored
