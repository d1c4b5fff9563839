# SPDX-License-Identifier: Apache-2.0
"""Browser logins with an OIDC token, a client certificate and nginx, each set up as the manual says."""

import asyncio
import json
import re
import shutil
import sys
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
import pytest_asyncio
import yaml
from aiohttp import web

from gtm.api.auth import oidc
from gtm.api.auth.tokens import new_token
from gtm.identity.mtls import ssl_context
from gtm.identity.svid import check_validity
from tests.integration.dashboard import fleet
from tests.integration.dashboard.test_login import FORM, IS_LIVE, LOG_OUT, STORED, reload, serving
from tests.integration.manager.stage import Node, Stage, running
from tests.support.browser import CHROMIUM, Browser, open_browser
from tests.support.etcd import EtcdCluster, patient_store
from tests.support.identity_provider import Provider
from tests.support.pki import CONTROL, make_pki
from tests.support.ports import free_port
from tests.support.tcp_proxy import TcpProxy
from tests.support.tls_proxies import nginx_server

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(
        not (CHROMIUM and shutil.which("pk12util")), reason="`.ci/setup browser` installs Chromium and NSS"
    ),
]
needs_nginx = pytest.mark.skipif(
    not shutil.which("nginx", path="/usr/sbin") and not shutil.which("nginx"), reason="no nginx"
)
DOCS = Path(__file__).parents[3] / "docs" / "operations"


def example(page: str, marker: str) -> str:
    """Return the one code block of a page that contains `marker`."""
    blocks = re.findall(r"^```\w+\n(.*?)^```", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)
    (block,) = (block for block in blocks if marker in block)
    return block


async def shell(directory: Path, script: str) -> None:
    prelude = f"PATH={Path(sys.executable).parent}:$PATH\n"
    process = await asyncio.create_subprocess_exec("sh", "-ec", prelude + script, cwd=directory)
    assert await process.wait() == 0


@dataclass
class Site:
    stage: Stage
    node: Node
    provider: Provider
    browser: Browser
    """It trusts the control plane's CA, and has no client certificate."""
    gtm_token: str

    @property
    def local(self) -> str:
        return str(self.node.settings.api.local_listen)

    def token(self, **claims) -> str:
        return self.provider.token(**{"groups": ["platform-oncall"], "exp": time.time() + 3600} | claims)

    async def drains_of(self, cluster: str) -> list[str]:
        """Return the owners of a cluster's overrides."""
        await self.stage.settled(self.node)
        overrides = (await self.stage.ask(self.node))["overrides"]
        return [override["owner"] for override in overrides if override["cluster"] == cluster]


async def trusting_home(directory: Path, bundle: Path) -> Path:
    (directory / ".pki" / "nssdb").mkdir(parents=True)
    database = "-d sql:.pki/nssdb"
    await shell(
        directory,
        f"certutil {database} -N --empty-password; certutil {database} -A -n gtm -t C,, -i {bundle}",
    )
    return directory


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_site(tmp_path_factory):
    root, provider, (token, digest) = tmp_path_factory.mktemp("login"), Provider(), new_token()
    access = {"people": {"ann": "operator"}, "tokens": {"bob": {"role": "viewer", "sha256": digest}}}
    (root / "access.yaml").write_text(json.dumps(access))
    pki = make_pki(root / "pki")
    home = await trusting_home(root / "home", pki.manager().directory / "bundle.pem")
    await provider.start()
    api = yaml.safe_load(example("security.md", "oidc:"))["api"]
    api["oidc"]["issuer"] = provider.issuer
    api |= {key: f"127.0.0.1:{free_port()}" for key in ("listen", "local_listen")}
    async with EtcdCluster() as etcd, open_browser(root, home) as browser:
        store = patient_store(etcd.endpoints)
        await store.commit([], fleet.steady())
        stage = Stage(etcd, pki, root, store)
        node = stage.node("m1", dns=None, api={**api, "access_file": str(root / "access.yaml")})
        async with running(node):
            await stage.settled(node)
            yield Site(stage, node, provider, browser, token)
        await store.close()
    await provider.stop()


@pytest_asyncio.fixture(loop_scope="module")
async def site(shared_site):
    yield shared_site
    await shared_site.browser.open("about:blank")
    await shared_site.browser.until("location.href === 'about:blank'")


async def submit(browser: Browser, name: str, text: str) -> None:
    """Fill in and submit in one step, so that no refresh can come between them."""
    field = f"document.querySelector('main [name={name}]')"
    click = f"{field}.form.querySelector('button:enabled').click()"
    await browser.until(f"({field}.value = {json.dumps(text)}, {click}, true)")


async def drain_and_undrain(site: Site, browser: Browser) -> None:
    """Write as ann, which needs the operator role and passes the check for cross-site requests."""
    await browser.until(IS_LIVE)
    await browser.until("document.querySelector('.who').innerText.includes('ann')")
    await browser.run("location.hash = '#/drain/br'")
    await browser.until_text("if br is drained")
    await submit(browser, "reason", "kernel update")
    await browser.until_text("if br is undrained")
    assert await site.drains_of("br") == ["ann"]
    await submit(browser, "reason", "done")
    await browser.until_text("if br is drained")


async def assert_no_data(browser: Browser) -> None:
    assert await browser.run("[document.title, document.querySelector('nav, .view')]") == ["gtm", None]


def expire_oidc_tokens(monkeypatch) -> None:
    """Move the verifier's clock two hours ahead."""
    monkeypatch.setattr(oidc, "LEEWAY_S", -7200)


async def test_an_oidc_token_logs_in_until_it_expires(site, monkeypatch):
    browser, token = site.browser, site.token()
    await browser.open(f"https://manager.gtm.internal:{site.node.settings.api.listen.port}")
    await browser.until(FORM)
    assert not await browser.run("Boolean(document.querySelector('[role=alert]'))")
    await submit(browser, "token", token)
    await drain_and_undrain(site, browser)
    expire_oidc_tokens(monkeypatch)
    await browser.until_text(f"logged out: the token has expired; get a new one from {site.provider.issuer}")
    await assert_no_data(browser)
    assert token not in await browser.run(STORED)
    await submit(browser, "token", site.token(exp=time.time() + 86400))
    await browser.until(IS_LIVE)


async def test_the_form_says_why_a_token_is_rejected(site):
    browser, token = site.browser, site.gtm_token
    causes = {
        token.removeprefix("gtm_"): "the token does not start with gtm_",
        f"“{token}”": "the token contains quotation marks",
        f"Bearer {token}": "the token contains a space",
        f"{token}\u200b": "a special or invisible character",
        token[:-1]: "the token is unknown or has expired",
        site.token(aud="wiki"): "issued for another application; get one for the audience gtm",
        site.token(groups=["guests"]): "ann has no role",
    }
    async with TcpProxy(site.local) as proxy:
        await browser.open(f"http://{proxy.endpoint}")
        for text, cause in causes.items():
            await submit(browser, "token", text)
            await browser.until_text(cause)
        proxy.refuse = True
        proxy.cut()
        await submit(browser, "token", token)
        await browser.until_text("the server is unreachable, so your credentials were not checked")
        proxy.refuse = False
        await browser.press("Enter", 13)
        await browser.until(IS_LIVE)


async def test_a_person_certificate_logs_in_until_it_expires(site, tmp_path, monkeypatch):
    commands = example("monitor.md", "openssl pkcs12").replace(" -export", " -export -passout pass:secret")
    await shell(tmp_path, commands.replace("/etc/gtm/ca", str(site.stage.pki.root / "authorities" / CONTROL)))
    await trusting_home(tmp_path, tmp_path / "ann" / "bundle.pem")
    await shell(tmp_path, "pk12util -d sql:.pki/nssdb -i ann.p12 -W secret")
    url = f"https://manager.gtm.internal:{site.node.settings.api.listen.port}"
    # This stands for the click in the browser's dialog that asks for a certificate.
    choice = {"auto_select_certificate": {f"{url},*": {"setting": {"filters": [{}]}}}}
    preferences = tmp_path / "profile" / "Default" / "Preferences"
    preferences.parent.mkdir(parents=True)
    preferences.write_text(json.dumps({"profile": {"content_settings": {"exceptions": choice}}}))
    async with open_browser(tmp_path, tmp_path) as browser:
        await browser.open(url)
        await drain_and_undrain(site, browser)
        assert not await browser.run(f"Boolean({LOG_OUT})")
        later = timedelta(days=1)
        monkeypatch.setattr(
            ssl_context, "check_validity", lambda leaf, now: check_validity(leaf, now + later)
        )
        await browser.until_text("logged out: the client certificate was rejected (certificate expired at")
        await assert_no_data(browser)


class LoginService:
    """Keeps the sessions of nginx's users in a cookie. The provider's login page is on another origin."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self.tokens_by_session: dict[str, str] = {}
        self.login_page = ""

    async def handle(self, request):
        if request.path == "/oauth2/auth":
            token = self.tokens_by_session.get(request.cookies.get("session"))
            return (
                web.Response(headers={"Authorization": f"Bearer {token}"})
                if token
                else web.Response(status=401)
            )
        if request.path == "/oauth2/start":
            return web.Response(status=302, headers={"Location": f"{self.login_page}/?back={request.host}"})
        if request.path == "/oauth2/callback":
            session = str(time.monotonic_ns())
            self.tokens_by_session[session] = self._site.token()
            return web.Response(
                status=302, headers={"Location": "/", "Set-Cookie": f"session={session}; Path=/"}
            )
        link = f'<a id="sign-in" href="https://{request.query.get("back")}/oauth2/callback">Sign in</a>'
        return web.Response(text=link, content_type="text/html")


@asynccontextmanager
async def behind_nginx(site: Site, directory: Path, *, redirects: bool = True):
    """Log in through the manual's nginx configuration, and yield its login service."""
    service, identity, certificate = (
        LoginService(site),
        site.stage.pki.manager().directory,
        directory / "tls.pem",
    )
    certificate.write_text((identity / "svid.pem").read_text() + (identity / "key.pem").read_text())
    async with serving(service.handle) as service_url, serving(service.handle) as service.login_page:
        config = example("monitor.md", "auth_request").replace("127.0.0.1:8083", site.local)
        config = config.replace("http://127.0.0.1:4180", service_url)
        if not redirects:
            config = re.sub(r"error_page .*", "", config)
        async with nginx_server(directory, certificate, config) as port:
            await site.browser.open(f"https://127.0.0.1:{port}/{'' if redirects else 'oauth2/start'}")
            await sign_in(site.browser)
            yield service


async def sign_in(browser: Browser) -> None:
    await browser.until("document.getElementById('sign-in')")
    await browser.run("document.getElementById('sign-in').click()")
    await browser.until(IS_LIVE)


@needs_nginx
async def test_a_proxy_logs_in_and_its_expired_session_leads_back_to_its_login(site, tmp_path):
    browser = site.browser
    async with behind_nginx(site, tmp_path) as service:
        await drain_and_undrain(site, browser)
        assert not await browser.run(f"Boolean({LOG_OUT})")
        service.tokens_by_session.clear()
        await browser.until_text("logged out: your session at the proxy in front of gtm has ended")
        await assert_no_data(browser)
        await browser.press("Enter", 13)
        await sign_in(browser)


@needs_nginx
async def test_a_proxy_that_responds_401_or_forwards_an_expired_token_ends_the_session(
    site, tmp_path, monkeypatch
):
    browser = site.browser
    async with behind_nginx(site, tmp_path, redirects=False) as service:
        with monkeypatch.context() as patch:
            expire_oidc_tokens(patch)
            await browser.until_text("logged out: the token has expired")
            await reload(browser)
            await browser.until_text("Login failed: the token has expired")
            assert not await browser.run("Boolean(document.querySelector('input'))")
        await browser.press("Enter", 13)
        await browser.until(IS_LIVE)
        service.tokens_by_session.clear()
        await browser.until_text("your session at the proxy in front of gtm has ended")
        await assert_no_data(browser)
