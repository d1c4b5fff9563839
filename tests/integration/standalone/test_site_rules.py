# SPDX-License-Identifier: Apache-2.0
"""A mistyped forbidden site in the file of `gtm up`: rejected when it is new, and reported when it is not."""

import pytest
import yaml

from tests.support.standalone import Standalone
from tests.support.waiting import until, until_answered
from tests.unit.control.writes.test_site_rules import web, zone
from tests.upgrade.release import PREVIOUS, old_release

pytestmark = pytest.mark.integration

HOST, FRA, NYC = "www.example.com", "127.0.0.11", "127.0.0.12"


def file_forbidding(*names):
    service = web(forbiddenClusters=names)
    service["spec"]["targets"] = [{"cluster": "fra", "address": FRA}, {"cluster": "nyc", "address": NYC}]
    service["spec"]["routing"] |= {"strategy": "failover", "order": ["nyc", "fra"]}
    return yaml.safe_dump_all([zone(), service])


async def test_an_unchanged_file_survives_the_upgrade_and_a_new_typo_is_rejected(tmp_path):
    up = Standalone(tmp_path)
    up.file.write_text(file_forbidding("nyk"))
    offline = await up.gtm("analyze", "-f", str(up.file))
    assert (offline.code, "did you mean nyc?" in offline.out) == (1, True)

    up.environment = old_release(PREVIOUS).environment
    async with up.running():
        await up.until_answer(HOST, NYC)

    async def kinds():
        return {each["kind"] for each in (await up.gtm("status", "-o", "json")).json()["incidents"]}

    async def has_warning():
        return "resource-warning" in await kinds()

    up.environment = {}
    async with up.running():
        await up.until_answer(HOST, NYC)
        await until_answered(has_warning)
        assert "file_rejected" not in up.log.read_text()
        assert "no site is named nyk" in (await up.gtm("analyze", "--live")).out

        up.file.write_text(file_forbidding("nyc"))
        await up.until_answer(HOST, FRA)
        up.file.write_text(file_forbidding("nyk"))
        await until(lambda: "file_rejected" in up.log.read_text())
        assert await up.answer(HOST) == [FRA]
