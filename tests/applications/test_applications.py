# SPDX-License-Identifier: Apache-2.0
"""Compares each conversation on each path with the direct call. All tests share one recording."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.applications.conversations import conversations_on
from tests.applications.documented import REJECTIONS, applies, comparable, rejection_status
from tests.applications.paths import PATHS
from tests.applications.requests import CHOSEN
from tests.support import pods, postgres

PROGRAMS = ("curl", "git", "gunicorn", "nginx", "node", "redis-server", f"{postgres.BIN}/postgres")
MISSING = [program for program in PROGRAMS if not shutil.which(program)]
DIRECT, *THROUGH_GTM = PATHS.values()
OWN_TESTS = {"chosen_requests", "generated_requests", "source_address"}

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(pods.SKIP_REASON), reason=pods.SKIP_REASON),
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
]
on_every_path = pytest.mark.parametrize("path", THROUGH_GTM, ids=lambda path: path.name)


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    directory = tmp_path_factory.mktemp("applications")
    command = [sys.executable, "-m", "tests.applications.record", directory]
    subprocess.run(command, cwd=Path(__file__).parents[2], check=True)
    return json.loads((directory / "results.json").read_text())


def both(results, path, conversation):
    return results["paths"][path.name][conversation], results["paths"][DIRECT.name][conversation]


def test_the_direct_calls_succeed(results):
    direct = results["paths"][DIRECT.name]
    assert [result for result in direct.values() if isinstance(result, dict) and "error" in result] == []
    assert direct["nginx"] == [200, "POST {'a': '1'} {'name': 'café'} {'file': 4}"]
    assert [response["status"] for response in direct["django"][1:]] == [301, 302]
    assert [call["code"] for call in direct["grpc"]] == ["OK", "OK", "NOT_FOUND"]
    assert {response["status"] for response in direct["chosen_requests"]["echo"].values()} == {101, 200}
    assert all(response["status"] for response in direct["generated_requests"])
    assert direct["idle_connection"] == "client"


@pytest.mark.parametrize(
    ("path", "conversation"),
    [
        pytest.param(path, conversation, id=f"{conversation}-{path.name}")
        for path in THROUGH_GTM
        for conversation in conversations_on(path)
        if conversation not in OWN_TESTS
    ],
)
def test_a_conversation_equals_the_direct_one(results, path, conversation):
    seen, direct = both(results, path, conversation)
    assert comparable(seen, path) == comparable(direct, DIRECT)


@on_every_path
def test_generated_requests_equal_the_direct_ones(results, path):
    for seed, (seen, direct) in enumerate(zip(*both(results, path, "generated_requests"), strict=True)):
        assert comparable(seen, path) == comparable(direct, DIRECT), f"seed {seed}"


@on_every_path
@pytest.mark.parametrize("name", CHOSEN)
def test_an_unusual_request_differs_only_as_documented(results, path, name):
    responses, direct = both(results, path, "chosen_requests")
    for service in direct:
        seen, expected = comparable(responses[service][name], path), comparable(direct[service][name], DIRECT)
        rule = CHOSEN[name].rule
        rule = rule if rule and applies(rule, path, service) else ""
        if service == "guarded" and CHOSEN[name].method.upper() == "DELETE" and not rule:
            assert (seen["status"], seen["body"]) == (403, "RBAC: access denied")
            continue
        if rule in REJECTIONS:
            assert seen["status"] == rejection_status(rule), service
            assert {400: "method", 403: "upgrade, because"}.get(seen["status"], "") in seen.get("body", "")
            continue
        if rule == "Dot segments":
            expected["request"]["target"] = "/b"
        elif rule == "Trailers":
            expected["trailers"] = expected["request"]["trailers"] = []
        assert seen == expected, service


def test_redis_sees_the_callers_address(results):
    for path in PATHS.values():
        if not applies("Source address", path):
            assert results["paths"][path.name]["source_address"] is True, path.name


@on_every_path
def test_a_loop_through_nginx_ends(results, path):
    response = results["loops"][path.name]
    assert response["status"] == rejection_status("Loop")
    assert "routing loop" in response["body"]


def test_every_documented_rejection_is_tested():
    assert set(REJECTIONS) <= {"Loop", *(request.rule for request in CHOSEN.values())}


def test_status_shows_no_incident(results):
    assert [incident for status in results["statuses"] for incident in status["incidents"]] == []
