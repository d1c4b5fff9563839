# SPDX-License-Identifier: Apache-2.0
"""Reports and the history show no header value other than Host and no secret of a URL."""

import json
import time
from base64 import b64encode, urlsafe_b64encode

import msgspec
import pytest
from aiohttp.test_utils import make_mocked_request
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from gtm.api.handlers import drills as handlers
from gtm.api.handlers.rollback import audit
from gtm.api.handlers.timeline import timeline
from gtm.api.http.pagination import Pager
from gtm.control.drills.history import overview, read_drill
from gtm.control.drills.repository import DrillRepository
from gtm.control.notify.drills import DrillResults
from gtm.control.notify.records import NotificationCheckpoint
from gtm.control.timeline.events import EventKind, StoredEvent, TimelineStep
from gtm.control.timeline.storage import EVENTS, TimelineReader
from gtm.control.writes import transactions
from gtm.control.writes.transactions import Actor
from gtm.drill.records import (
    HEAD,
    STOP,
    DrillKillSwitch,
    ReportChainHead,
    append_to_report_chain,
    report_key,
    state_key,
)
from gtm.drill.report.redaction import with_redacted_scenario
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.drill.scenarios.url_options import UrlOptions, url_probe
from gtm.drill.scenarios.url_secrets import redact_urls
from gtm.model.document import DrillPlanSpec
from gtm.store import keys
from gtm.store.protocol import Put
from tests.support.drill_reports import drain_report
from tests.unit.drill.test_repository import ANN, DRAIN, keeper

__all__ = ["keeper"]
_PROVIDER = (
    "{type: http, url: 'http://a.test/?key=s3cret', headers: {Authorization: Bearer s3cret, host: b.test}}"
)
SPEC = read_drill_scenario(f"""\
title: t
steady-state-hypothesis: {{probes: [{{name: p, provider: {_PROVIDER}}}]}}
method: [{{name: d, provider: {{fault: drain, cluster: eu}}}}]
rollbacks: [{{name: r, provider: {_PROVIDER}}}]
""").spec


def assert_redacted(record):
    assert "s3cret" not in json.dumps(record)
    scenario = record["scenario"]
    for part in (*scenario["steady-state-hypothesis"]["probes"], *scenario["rollbacks"]):
        assert part["provider"]["headers"] == {"Authorization": "[redacted]", "host": "b.test"}


@pytest.fixture
async def state(keeper):
    return await DrillRepository(keeper).begin(SPEC, ANN)


async def test_the_runner_gets_the_headers_but_its_report_and_the_history_do_not(keeper, state):
    assert "s3cret" in json.dumps(state.scenario)
    assert_redacted(msgspec.to_builtins(drain_report([], state=state)))
    assert_redacted((await read_drill(keeper.store, state.id))["state"])


async def test_neither_an_older_runners_report_nor_a_rejection_stores_a_header_value(keeper, state):
    repository = DrillRepository(keeper)
    await repository.finish(state.id, "passed", {"scenario": state.scenario}, ANN)
    await repository.record_rejection(SPEC, "nightly", ANN, "no")
    assert not any(b"s3cret" in entry.value for entry in (await keeper.store.list(keys.drill(""))).entries)
    assert (await overview(keeper.store, keeper.world.clock))["faults"] == []


async def test_an_earlier_report_is_redacted_when_read_and_its_chain_still_verifies(keeper, state):
    stored, head = append_to_report_chain(ReportChainHead(), state.id, {"scenario": state.scenario})
    ended = replace(state, phase="over", outcome="passed")
    records = {HEAD: head, state_key(state.id): ended}
    puts = [Put(key, msgspec.json.encode(record)) for key, record in records.items()]
    await keeper.store.commit([], [*puts, Put(report_key(state.id), stored)])
    for record in (await read_drill(keeper.store, state.id)).values():
        assert_redacted(record)
    assert (await overview(keeper.store, keeper.world.clock))["faults"] == []


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://a.test/cart", "https://a.test/cart"),
        ("https://a.test/a@b?x=s3cret&y=s3cret==&z=", "https://a.test/a@b?x=redacted&y=redacted&redacted"),
        ("http://a.test/?U0VDMTJTRUMxMg==", "http://a.test/?redacted"),
        ("http://a.test/a;jsessionid=s3cret;s3cret/b", "http://a.test/a;jsessionid=redacted;redacted/b"),
        (
            '"postgres://ann:s3cret@db.test/?password=s3cret"',
            '"postgres://redacted@db.test/?password=redacted"',
        ),
        ("http://ann:s3cret@s3cret@[::1]:8080/", "http://redacted@[::1]:8080/"),
        ("https://s3cret@a.test?s3cret#token=s3cret", "https://redacted@a.test?redacted#redacted"),
        ("https://a.test/?next=https://b.test/?t='s3cret'", "https://a.test/?next=redacted"),
    ],
)
def test_a_url_loses_its_credentials_and_query_values_wherever_it_appears(url, shown):
    def record(text):
        return {"scenario": {"url": text}, "events": [f"{text} failed"], "by_probe": {text: 1}}

    assert with_redacted_scenario(record(url)) == record(shown)
    assert with_redacted_scenario(record(shown)) == record(shown)


def test_probes_whose_urls_differ_only_in_a_token_have_distinct_names_without_it():
    urls = [f"https://a.test/?key=s3cret{number}" for number in range(2)]
    probes = [url_probe(url, number, urls, UrlOptions()) for number, url in enumerate(urls)]
    assert [probe.provider.url for probe in probes] == urls
    assert len({probe.name for probe in probes if "s3cret" not in probe.name}) == 2


_WORDS = st.text("abc019-_.", min_size=1, max_size=6)
_PLACES = (
    "?{secret}",
    "?{word}={secret}",
    "?{word}=1&{secret}&{word}",
    "?{secret};{word}=1",
    "#{secret}",
    ";{segment}",
    ";jsessionid={segment}/{word}",
    ";{word}=1;{segment}?{secret}",
    ",https://{word}:{segment}@b.test",
)


@given(
    start=st.sampled_from(["http://", "HTTPS://", "wss://", "postgres://ann:{segment}@"]),
    host=st.sampled_from(["a.test", "a.test:8443", "[::1]"]),
    word=_WORDS,
    place=st.sampled_from(_PLACES),
    token=st.binary(min_size=12, max_size=20),
    text=st.sampled_from(["{}", "see {} now", '"{}"', "({}), ok"]),
)
def test_no_generated_url_keeps_its_secret(start, host, word, place, token, text):
    secret, segment = (encode(b"SECRET" + token).decode() for encode in (b64encode, urlsafe_b64encode))
    url = f"{start}{host}/{word}{place}".format(secret=secret, segment=segment, word=word)
    shown = redact_urls(text.format(url))
    assert not any(part in shown for part in (secret[:8], secret[-12:], segment[-12:]))
    assert f"{host}/{word}" in shown
    assert redact_urls(shown) == shown


LINK = "see http://a.test/?token=s3cret"


async def test_no_record_stores_the_secret_of_a_title_or_a_reason(keeper):
    async def checked(request):
        response = await request
        await keeper.look()
        assert [each.key for each in (await keeper.store.list("")).entries if b"s3cret" in each.value] == []
        return response

    repository, actor, why = DrillRepository(keeper), Actor(name="ann", reason=LINK), handlers.Why(LINK)
    spec = DRAIN.model_copy(update={"title": LINK})
    await repository.record_rejection(spec, "nightly", ANN, LINK)
    wanted = handlers.Wanted(reason=LINK, text=spec.model_dump_json(by_alias=True, exclude_none=True))
    state = await checked(handlers.begin(keeper, repository, wanted, actor))
    assert state.title == state.reason == "see http://a.test/?token=redacted"
    await checked(handlers.phase(repository, state.id, handlers.Entering(number=1, reason=LINK), actor))
    await checked(handlers.abort(repository, state.id, why, actor))
    await checked(handlers.restore(repository, state.id, handlers.DrillRestoreRequest(LINK), actor))
    await checked(handlers.stop(repository, why, actor))
    await checked(handlers.allow(repository, why, actor))


@pytest.mark.parametrize("length", [170, 173, 177, 178, 181])
async def test_a_title_stays_valid_although_redaction_lengthens_it(keeper, length):
    spec = DRAIN.model_copy(update={"title": f"{'x' * length} http://a.test/?k=v"})
    state = await DrillRepository(keeper).begin(spec, ANN)
    assert DrillPlanSpec.model_validate(with_redacted_scenario(state.scenario)).title == state.title


async def test_an_earlier_title_and_reason_are_redacted_when_read(keeper, state):
    store, now = keeper.store, time.time()
    steps = (TimelineStep(now, LINK),)
    records = {
        state_key(state.id): replace(state, title=LINK, reason=LINK, outcome="passed"),
        STOP: DrillKillSwitch(owner="ann", reason=LINK, at=0),
        f"{EVENTS}e": StoredEvent(
            id="e", kind=EventKind.DRILL, started_s=now, updated_s=now, summary=LINK, steps=steps
        ),
    }
    puts = [Put(key, msgspec.json.encode(record)) for key, record in records.items()]
    actor = Actor(name="ann", reason=LINK)
    await transactions.commit(store, keeper.world, [], puts, actor, "begin-drill", {"title": LINK})
    checkpoint = NotificationCheckpoint(sequence=0, position=keeper.world.position, changes="")
    pager = Pager(make_mocked_request("GET", "/"))
    shown = {
        "history": await overview(store, keeper.world.clock),
        "audit": (await audit(keeper, pager)).body,
        "timeline": (await timeline(keeper, TimelineReader(store), pager)).body,
        "notification": await DrillResults(store).read(checkpoint, keeper.world.clock),
    }
    assert [name for name, each in shown.items() if "s3cret" in str(each) or "token=" not in str(each)] == []
