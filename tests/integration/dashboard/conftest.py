# SPDX-License-Identifier: Apache-2.0
"""Each test module gets its own browser, manager and etcd."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.integration.dashboard.screen import Screen, open_screen


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_screen(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Screen]:
    async with open_screen(tmp_path_factory.mktemp("dashboard")) as opened:
        yield opened


@pytest_asyncio.fixture(loop_scope="module")
async def screen(shared_screen: Screen) -> AsyncIterator[Screen]:
    """Close the page after each test, so that its late requests log no error in the next test."""
    yield shared_screen
    await shared_screen.browser.open("about:blank")
    await shared_screen.browser.until("location.href === 'about:blank'")
    shared_screen.browser.console_errors.clear()
