# SPDX-License-Identifier: Apache-2.0
"""An OpenID Connect provider on loopback."""

import time
from typing import Any

import jwt
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec, rsa


class Provider:
    """Issues tokens and publishes its keys."""

    def __init__(self) -> None:
        self.keys: dict[str, Any] = {"k1": rsa.generate_private_key(65537, 2048)}
        self.asked = 0
        self.broken = False
        self.said: bytes | None = None
        self.issuer = ""
        self._runner: web.AppRunner | None = None

    async def start(self) -> None:
        application = web.Application()
        application.router.add_get("/.well-known/openid-configuration", self._discovery)
        application.router.add_get("/keys", self._published)
        self._runner = web.AppRunner(application)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.issuer = f"http://127.0.0.1:{self._runner.addresses[0][1]}"

    async def stop(self) -> None:
        assert self._runner
        await self._runner.cleanup()

    def token(self, kid: str = "k1", **claims: Any) -> str:
        key = self.keys[kid]
        body = {
            "iss": self.issuer,
            "aud": "gtm",
            "sub": "ann",
            "exp": time.time() + 60,
            "groups": ["oncall"],
        } | claims
        algorithm = "ES256" if isinstance(key, ec.EllipticCurvePrivateKey) else "RS256"
        shown = {name: value for name, value in body.items() if value is not None}
        return jwt.encode(shown, jwt.Key.load(key, algorithm), algorithm, headers={"kid": kid})

    async def _discovery(self, _request: web.Request) -> web.Response:
        return web.json_response({"issuer": self.issuer, "jwks_uri": f"{self.issuer}/keys"})

    async def _published(self, _request: web.Request) -> web.Response:
        self.asked += 1
        if self.broken:
            return web.Response(status=500)
        if self.said is not None:
            return web.Response(body=self.said)
        keys: list[dict[str, Any]] = [{"kty": "odd", "kid": "future"}]
        for kid, key in self.keys.items():
            kind = jwt.algorithms.ECAlgorithm if isinstance(key, ec.EllipticCurvePrivateKey) else None
            kind = kind or jwt.algorithms.RSAAlgorithm
            keys.append({**kind.to_jwk(key.public_key(), as_dict=True), "kid": kid, "use": "sig"})
        return web.json_response({"keys": keys})
