# SPDX-License-Identifier: Apache-2.0
"""The first drills of the drill guide pass as they are printed, with the default TTL.

Only the web servers' port differs, and `--yes` answers the prompt.
"""

import re
import shlex

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.architecture.tree import ROOT
from tests.support.ports import free_port
from tests.support.standalone import Standalone

pytestmark = [pytest.mark.integration, pytest.mark.faults]

HOST, PRIMARY, STANDBY = "www.example.test", "127.0.0.11", "127.0.0.12"


def read_with_port(path: str, port: int) -> str:
    return re.sub(r"\b8080\b", str(port), (ROOT / path).read_text())


def first_yaml(text: str) -> str:
    return re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)[0]


async def test_the_printed_drills_move_requests_to_the_standby(tmp_path):
    port = free_port()
    text = read_with_port("docs/recovery/drills.md", port).partition("## Run drills in a lab")[0]
    up = Standalone(tmp_path)
    files = {name: tmp_path / name for name in ("drain.yaml", "drill.html")}
    # The guide continues from the starter file, with its health check turned on.
    up.file.write_text(read_with_port("gtm/standalone/starter.yaml", port).replace(", check: false}", "}"))
    files["drain.yaml"].write_text(first_yaml(text))
    printed = re.findall(r"^gtm (drill .*)", text, re.MULTILINE)
    commands = [command for command in printed if "shop.apps.example.com" not in command]  # needs Kubernetes
    assert sum(command.startswith("drill run") for command in commands) == 2

    async def respond(_request) -> web.Response:
        return web.Response()

    async with (
        RawTestServer(respond, host=PRIMARY, port=port),
        RawTestServer(respond, host=STANDBY, port=port),
        up.running(),
    ):
        await up.until_answer(HOST, PRIMARY)
        for command in commands:
            words = [str(files.get(word, word)) for word in shlex.split(command, comments=True)]
            is_run = words[1] == "run"
            ran = await up.gtm(*words, *(["--yes"] if is_run else []), timeout_s=500)
            print(ran.out)
            assert ran.code == 0, ran.out + ran.err
            if is_run:
                assert "passed" in ran.out.splitlines()
                assert "the clients that had used primary were served by standby." in ran.out
    assert re.search(r"<td>primary</td><td>standby</td>", files["drill.html"].read_text())
