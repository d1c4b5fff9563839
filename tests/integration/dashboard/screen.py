# SPDX-License-Identifier: Apache-2.0
"""A browser before a manager that has a fleet's records.

Run as a program it takes the pictures in docs/images anew (`make pictures`).
"""

import asyncio
import base64
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import msgspec

from gtm.api.auth.tokens import new_token
from gtm.store import keys
from gtm.store.etcd.store import EtcdStore
from gtm.store.protocol import Delete
from tests.integration.dashboard import fleet
from tests.integration.dashboard.regions import running_regions
from tests.integration.manager.stage import Stage, running
from tests.support.browser import Browser, open_browser
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.pki import make_pki
from tests.support.ports import free_port

IMAGES = Path(__file__).parents[3] / "docs" / "images"
AXE = Path(__file__).parents[3] / ".cache" / "axe-core" / "package" / "axe.min.js"
VIOLATIONS = (
    "axe.run({resultTypes: ['violations']}).then(r => r.violations.flatMap(v => v.nodes.map(n => "
    "`${v.id}: ${n.html} ${n.failureSummary}`)))"
)
"""What keeps somebody from using the page, once axe-core is in it."""
BEYOND_THE_EDGE = """[...document.querySelectorAll('main tbody td, main svg text, main svg rect')]
  .filter((e) => e.checkVisibility())
  .filter((e) => { const box = e.getBoundingClientRect(); return box.left < 0 || box.right > innerWidth; })
  .map((e) => e.outerHTML)"""
"""The table cells and diagram parts that do not fit the width of the window."""


@dataclass
class Screen:
    """A browser that looks at a manager; `token` lets it in, `operator` lets it act."""

    browser: Browser
    store: EtcdStore
    url: str
    token: str
    operator: str
    etcd: EtcdCluster | None = None

    async def show(self, view: str, token: str = "") -> None:
        """Go to a view, as somebody who is logged in."""
        await self.browser.open("about:blank")
        await self.browser.until("location.href === 'about:blank'")
        await self.browser.open(f"{self.url}/#token={token or self.token}")
        await self.browser.until("document.querySelector('nav') && !location.hash")
        await self.browser.run(f"location.hash = '#/{view}'")

    async def get(self, path: str):
        """Call the API as the open page does."""
        return await self.browser.run(f"import('/dashboard/api.js').then((api) => api.get('{path}'))")


async def check_accessibility(browser):
    """Run axe-core with every section expanded, and require a clean console, which rules out CSP errors."""
    if AXE.exists():
        if not await browser.run("Boolean(window.axe)"):
            await browser.ask("Runtime.evaluate", expression=AXE.read_text())
        await browser.run("document.querySelectorAll('details').forEach((each) => { each.open = true; })")
        assert await browser.run(VIOLATIONS) == []
    assert browser.console_errors == []


@asynccontextmanager
async def open_screen(root: Path) -> AsyncIterator[Screen]:
    """One browser, one manager and one etcd with a fleet's records, until the end of the block."""
    (token, digest), (operator, other) = new_token(), new_token()
    people = {"ann": {"role": "viewer", "sha256": digest}, "bob": {"role": "operator", "sha256": other}}
    access, port = root / "access.yaml", free_port()
    access.write_bytes(msgspec.json.encode({"tokens": people}))
    async with EtcdCluster() as etcd, open_browser(root) as browser:
        store = patient_store(etcd.endpoints)
        await store.commit([], fleet.steady())
        stage = Stage(etcd, make_pki(root / "pki"), root, store)
        api = {"listen": f"127.0.0.1:{free_port()}", "local_listen": f"127.0.0.1:{port}"}
        node = stage.node("m1", dns=None, api={**api, "access_file": str(access)})
        async with running(node):
            await stage.settled(node)
            yield Screen(browser, store, f"http://127.0.0.1:{port}", token, operator, etcd)
        await store.close()


async def take_pictures() -> None:
    """One cluster silent, one drained, a gateway that refuses; then what losing another one would mean."""
    with tempfile.TemporaryDirectory() as folder:
        async with open_screen(Path(folder)) as screen:
            troubles = [fleet.silence(), fleet.refusal(), *fleet.drain()]
            await screen.store.commit([], [Delete(keys.heartbeat("ap")), *troubles])
            await screen.show("world", screen.operator)
            await screen.browser.size(1200, 1142)
            await screen.browser.until("document.querySelectorAll('svg .flow.old').length")
            await screen.browser.until_text("no traffic · drained")
            await _take(screen.browser, "dashboard-world")
            await screen.browser.size(1200, 1000)
            await screen.browser.run("location.hash = '#/whatif'")
            await screen.browser.until("document.querySelector('fieldset button')")
            await screen.browser.run("document.querySelector('fieldset button:nth-of-type(3)').click()")
            await screen.browser.until("document.querySelector('.gauge')")
            await screen.browser.until("!document.body.innerText.includes('Computing')")
            await _take(screen.browser, "dashboard-whatif")
            await screen.store.commit([], [*fleet.signals("us"), *fleet.signals("eu", failing="web")])
            await screen.browser.run("location.hash = '#/graph'")
            await screen.browser.size(1200, 760)
            await screen.browser.until("document.querySelector('svg.graph path.bad')")
            await _take(screen.browser, "dashboard-graph")


async def take_map_picture() -> None:
    """Take the map of three regions, of which one is down."""
    with tempfile.TemporaryDirectory() as directory:
        async with open_browser(Path(directory)) as browser, running_regions(Path(directory)) as regions:
            regions.fail("eu-central-1")
            await browser.size(1200)
            await regions.show(browser, "map")
            await browser.until("document.querySelector('.atlas [data-state=down]')")
            bottom = await browser.run("document.querySelector('main .card').getBoundingClientRect().bottom")
            await browser.size(1200, round(bottom) + 16)
            await _take(browser, "dashboard-map")


async def _take(browser: Browser, name: str) -> None:
    await browser.until("document.getAnimations().length === 0")
    taken = await browser.ask("Page.captureScreenshot", format="png")
    (IMAGES / f"{name}.png").write_bytes(base64.b64decode(taken["data"]))


if __name__ == "__main__":
    asyncio.run(take_pictures())
    asyncio.run(take_map_picture())
