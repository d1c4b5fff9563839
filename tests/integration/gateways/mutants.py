# SPDX-License-Identifier: Apache-2.0
"""Sound documents with one hostile value each, and a real gateway that is given what they come to."""

import asyncio
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from gtm.model.document import Document, GlobalService
from gtm.model.document_base import API_VERSION
from gtm.policy.analysis.rules import analyze
from gtm.policy.load import VERSIONS, load_documents
from gtm.store import codec, keys
from gtm.xds.resource import CLUSTER, LISTENER, ROUTE
from tests.integration.gateways.mesh import Site
from tests.support.envoy import DEADLINE_S
from tests.support.gateway_world import Fleet, route, service_document
from tests.support.pki import cluster_trust_domain

SEEDS: dict[str, dict[str, Any]] = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text())
SIGNS = ("", "%", "\r\n", "\x00", " ", "é", "\ud800", "*", "\\", ".", "A", "a" * 300)
"""Put in the place of each word of a text."""
TEXTS = (
    *(
        *SIGNS,
        "**",
        "/",
        "//",
        "*/",
        "/*",
        "/a?b#c",
        "²",
        "\u0661",
        "0",
        "{**}{*}",
        "a..b",
        "a" * 63,
        "a" * 1000,
    ),
    *("é" * 4096, "%" * 8192, "😀" * 8192, "a" * 70_000, ":path", ":", "Host", "masked_remote_address"),
    *("web.example.com", "web.shop.global", "*.global", "::", "::/0", "fe80::1%a", "0.0.0.0/0"),
    *("(", "[(]", r"\é", r"\pL{1000}", "(?P<a>a)(?P<a>b)", r"\\\1", "a" * 999 + "*"),
    *("%REQ(a):99999999999999999999%", "%START_TIME(%n)%", "%DYNAMIC_METADATA(:)%"),
)
NUMBERS = (0, 1, 2, 1e-9, 100, 599, 65535, 10**6, 10**9, 2**31 - 1, 2**64)
DURATIONS = ("0s", "0.0000001ms", "0.1ms", "1ms", "51ms", "1h", "24h", "8760h", "9" * 20 + "h")
_WEB = service_document("shop/web", ["web.example.com"])


def _texts(text: str) -> Iterator[str]:
    if re.fullmatch(r"\d+(ms|s|m|h)", text):
        yield from DURATIONS
        return
    yield from TEXTS
    for word in re.finditer(r"[\w-]+", text):
        yield from (text[: word.start()] + sign + text[word.end() :] for sign in SIGNS if word[0] != text)


def mutants(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """What was changed, and the value with that one change: of a leaf, a key, or a list's length."""
    if isinstance(value, dict):
        for key, part in value.items():
            rest = {name: each for name, each in value.items() if name != key}
            yield f"{path}.{key} = absent", rest
            yield from ((told, {**value, key: new}) for told, new in mutants(part, f"{path}.{key}"))
            if path and (len(key) == 1 or not key.isalnum() or key.isdigit()):
                yield from ((f"{path} = key {new!a:.80}", {**rest, new: part}) for new in _texts(key))
                yield f"{path} = 1001 keys", {f"{key}{number}": part for number in range(1001)}
    elif isinstance(value, list):
        yield f"{path} = twice", value * 2
        for at, part in enumerate(value):
            for told, new in mutants(part, f"{path}[{at}]"):
                yield told, [*value[:at], new, *value[at + 1 :]]
    else:
        others = _texts(value) if isinstance(value, str) else NUMBERS
        yield from ((f"{path} = {new!a:.80}", new) for new in others)


def changed(seed: str, old: object, new: object) -> dict[str, Any]:
    """A seed with another value, or key, where it first has this one."""
    text = json.dumps(SEEDS[seed])
    assert json.dumps(old) in text
    return dict(json.loads(text.replace(json.dumps(old), json.dumps(new), 1)))


def written(specs: dict[str, Any]) -> str:
    """The text of whole documents."""
    items = []
    for key, spec in specs.items():
        kind, *namespace, name = key.split("/")
        version = VERSIONS.get(kind, (API_VERSION,))[-1 if "listeners" in spec else 0]
        metadata = {"name": name, "namespace": (namespace or ["shop"])[0] or None}
        if kind == "PeerAuthentication":
            metadata["annotations"] = {"gtm.internal/plaintext-ingress": "true"}
        items.append({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
    return json.dumps({"kind": "List", "items": items})


def stored(specs: dict[str, Any]) -> list[Document] | None:
    """The documents as a manager reads them from the store; None = refused."""
    documents, findings = load_documents(written(specs))
    if any(finding.severity == "error" for finding in findings):
        return None
    for each in documents:
        codec.decode(keys.document(each.key), codec.encode(each))
    analyze([_WEB, *documents])
    return documents


@dataclass
class ValidatingGateway(Site):
    """A site whose gateway gets the whole configuration at once, with no fallback for a NACK."""

    heard: asyncio.Event = field(default_factory=asyncio.Event)

    def offer(self, documents: list[Document]) -> None:
        """Publish these beside shop/web."""
        services = (_WEB, *(each for each in documents if isinstance(each, GlobalService)))
        names = [str(each.service) for each in services]
        self.publish(
            Fleet(
                domains={self.name: cluster_trust_domain(self.name)},
                bundles=self.pki.bundles(),
                gateways={self.name: (self.gateway,)},
                services=services,
                exports=dict.fromkeys(names, (self.name,)),
                routes=dict.fromkeys(names, (route(self.name, {self.name: 100}),)),
                policies=tuple(each for each in documents if not isinstance(each, GlobalService)),
            )
        )

    async def verdict(self) -> list[str]:
        """What the gateway has refused, once it has done so or has taken everything."""
        async with asyncio.timeout(DEADLINE_S):
            while not self.refusals and not self._has_all():
                self.heard.clear()
                await self.heard.wait()
        return self.refusals

    def _has_all(self) -> bool:
        return all(
            self.status.acked_by_type.get(url, {}).get(name) == resource.version
            for url in (CLUSTER, LISTENER, ROUTE)
            for name, resource in self.target.of(url).items()
        )

    def _step(self) -> None:
        self.board.publish(self.name, self.target)
        self.heard.set()
