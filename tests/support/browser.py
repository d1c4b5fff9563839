# SPDX-License-Identifier: Apache-2.0
"""A real headless Chromium, controlled through the Chrome DevTools Protocol 1.3."""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.waiting import until_answered

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
_FLAGS = (
    "--disable-back-forward-cache",  # cached pages keep their event streams, and so use up the connections
    "--headless=new",
    "--remote-debugging-port=0",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-first-run",
    "--incognito",  # otherwise it blocks on an offer to save tokens
    "--hide-scrollbars",
    "--host-resolver-rules=MAP *.gtm.internal 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)

_INTERRUPTED_BY_NAVIGATION = (
    "Inspected target navigated or closed",
    "Execution context was destroyed.",
    "Cannot find default execution context",
)


class Browser:
    """One tab. It records the console errors and the requested URLs."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse, address: str) -> None:
        self._address = address
        self._socket = socket
        self._command_ids = itertools.count(1)
        self._pending_replies: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self.console_errors: list[str] = []
        self.requests: list[str] = []

    async def read(self) -> None:
        """Dispatch replies and events until the browser exits."""
        async for message in self._socket:
            event = json.loads(message.data)
            if "id" in event:
                if not (pending := self._pending_replies.pop(event["id"])).cancelled():
                    pending.set_result(event)
            elif event["method"] == "Network.requestWillBeSent":
                self.requests.append(event["params"]["request"]["url"])
            elif event["method"] == "Runtime.exceptionThrown":
                self.console_errors.append(
                    event["params"]["exceptionDetails"]["exception"].get("description", "?")
                )
            elif event["method"] == "Log.entryAdded" and event["params"]["entry"]["level"] == "error":
                entry = event["params"]["entry"]
                self.console_errors.append(f"{entry['text']} {entry.get('url', '')}")

    async def _send(self, method: str, **params: object) -> dict[str, Any]:
        command_id = next(self._command_ids)
        pending = self._pending_replies[command_id] = asyncio.get_running_loop().create_future()
        await self._socket.send_json({"id": command_id, "method": method, "params": params})
        async with asyncio.timeout(90):
            return await pending

    async def ask(self, method: str, **params: object) -> dict[str, Any]:
        """Send one DevTools command and return its result."""
        reply = await self._send(method, **params)
        assert "error" not in reply, reply
        result: dict[str, Any] = reply["result"]
        return result

    async def run(self, script: str) -> Any:
        """Evaluate an expression in the page and return its value."""
        evaluation = await self.ask(
            "Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True
        )
        assert "exceptionDetails" not in evaluation, evaluation["exceptionDetails"]
        return evaluation["result"].get("value")

    async def open(self, url: str) -> None:
        """Navigate to a URL."""
        await self.ask("Page.navigate", url=url)

    @asynccontextmanager
    async def new_tab(self) -> AsyncIterator[Browser]:
        """Open another tab with the same cookies and local storage, but its own session storage."""
        before = {target["targetId"] for target in (await self.ask("Target.getTargets"))["targetInfos"]}
        script = "open('about:blank', '_blank', 'noopener')"
        await self.ask("Runtime.evaluate", expression=script, userGesture=True)
        opened: list[str] = []

        async def is_open() -> bool:
            targets = (await self.ask("Target.getTargets"))["targetInfos"]
            opened[:] = {target["targetId"] for target in targets if target["type"] == "page"} - before
            return bool(opened)

        await until_answered(is_open)
        try:
            async with _control(f"{self._address.rpartition('/')[0]}/{opened[0]}") as tab:
                yield tab
        finally:
            await self.ask("Target.closeTarget", targetId=opened[0])

    async def until(self, script: str) -> None:
        """Wait until an expression holds in the page, or in a page that replaces it meanwhile."""

        async def holds() -> bool:
            expression = f"(() => {{ try {{ return Boolean({script}) }} catch {{ return false }} }})()"
            reply = await self._send("Runtime.evaluate", expression=expression, returnByValue=True)
            if reply.get("error", {}).get("message") in _INTERRUPTED_BY_NAVIGATION:
                return False
            assert "error" not in reply, reply
            return bool(reply["result"]["result"].get("value"))

        try:
            await until_answered(holds)
        except TimeoutError:
            text = await self.run("document.body.innerText")
            raise AssertionError(f"never became true: {script}\n{self.console_errors}\n{text}") from None

    async def until_text(self, text: str) -> None:
        """Wait until the page shows a text."""
        await self.until(f"document.body.innerText.includes({json.dumps(text)})")

    async def press(self, key: str, key_code: int = 0, *, shift: bool = False) -> None:
        """Press and release one key."""
        text = {"text": "\r"} if key == "Enter" else {}
        for kind in ("keyDown", "keyUp"):
            await self.ask(
                "Input.dispatchKeyEvent",
                type=kind,
                key=key,
                code=key,
                windowsVirtualKeyCode=key_code,
                modifiers=8 if shift else 0,
                **text,
            )

    async def size(self, width: int, height: int = 900) -> None:
        """Set the viewport size."""
        await self.ask(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )


@asynccontextmanager
async def _control(address: str) -> AsyncIterator[Browser]:
    """Connect to a tab's WebSocket URL."""
    async with aiohttp.ClientSession() as session, session.ws_connect(address, max_msg_size=0) as socket:
        browser = Browser(socket, address)
        reading = asyncio.create_task(browser.read())
        try:
            for domain in ("Page", "Runtime", "Network", "Log"):
                await browser.ask(f"{domain}.enable")
            yield browser
        finally:
            reading.cancel()


@asynccontextmanager
async def open_browser(directory: Path, home: Path | None = None) -> AsyncIterator[Browser]:
    """Run Chromium with its profile in `directory`. It reads certificates from `.pki/nssdb` in `home`."""
    assert CHROMIUM is not None
    sandbox = ["--no-sandbox"] if os.getuid() == 0 else []  # the sandbox does not work as root
    process = await asyncio.create_subprocess_exec(
        CHROMIUM,
        *_FLAGS,
        *sandbox,
        f"--user-data-dir={directory / 'profile'}",
        "about:blank",
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        start_new_session=True,
        env={**os.environ, "HOME": str(home)} if home else None,
    )
    try:
        async with aiohttp.ClientSession() as session:
            tab = await _first_tab(session, directory / "profile" / "DevToolsActivePort")
        async with _control(tab) as browser:
            yield browser
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, 15)
        await process.wait()


async def _first_tab(session: aiohttp.ClientSession, path: Path) -> str:
    """Return the WebSocket URL that controls the first tab."""
    tabs: list[dict[str, str]] = []

    async def listens() -> bool:
        port = _first_line(path)
        if not port:
            return False
        async with session.get(f"http://127.0.0.1:{port}/json/list") as response:
            tabs[:] = [tab for tab in await response.json(content_type=None) if tab["type"] == "page"]
        return bool(tabs)

    await until_answered(listens)
    return tabs[0]["webSocketDebuggerUrl"]


def _first_line(path: Path) -> str:
    """Return the first line of a file, or '' if the file does not exist yet."""
    return path.read_text().partition("\n")[0] if path.exists() else ""
