# SPDX-License-Identifier: Apache-2.0
"""Routes that get other traffic than they seem to: order and weights of `tcp` and `tls`, ports of `http`.

Pure; owns those findings. What routes come to is gtm.policy.connection_routes' and gtm.policy.traffic's.
"""

from collections.abc import Iterator, Sequence
from itertools import product

from gtm.model.document import VirtualService
from gtm.model.document.connection_routes import ConnectionMatchPart, TcpRoutePart, TlsMatchPart
from gtm.policy.delegation import Told
from gtm.policy.directory import MESH, Directory
from gtm.policy.finding import Severity
from gtm.policy.traffic import claims
from gtm.policy.traffic_findings import weights_uneven

_Asked = tuple[bool, str, int | None, str | None, str | None]
"""Connections of one sort: from inside or not, server name, port, blocks from and to; None = any."""


def routes_misleading(documents: Sequence[VirtualService], directory: Directory) -> Iterator[Told]:
    """Everything of these that is hardly meant."""
    for document in documents:
        yield from _ports_unknown(document, directory)
        for path, routes in (("spec.tcp", document.spec.tcp or ()), ("spec.tls", document.spec.tls or ())):
            yield from _shadowed(document, routes, path)
            for index, route in enumerate(routes):
                yield from weights_uneven(document, [each.weight for each in route.route], f"{path}[{index}]")


def _shadowed(document: VirtualService, routes: Sequence[TcpRoutePart], path: str) -> Iterator[Told]:
    seen: dict[_Asked, str] = {}
    for index, route in enumerate(routes):
        for number, match in enumerate(route.match or (ConnectionMatchPart(),)):
            where = f"{path}[{index}]" + (f".match[{number}]" if route.match else "")
            asked = _asked(match, document)
            earlier = [next((seen[wide] for wide in _wider(each) if wide in seen), "") for each in asked]
            if earlier and all(earlier):
                message = f"is never met: {' with '.join(dict.fromkeys(earlier))} takes all that it would"
                yield Severity.WARNING, document, where, message, "put the narrower one first"
            else:
                seen |= dict.fromkeys(asked, where)


def _asked(match: ConnectionMatchPart, document: VirtualService) -> list[_Asked]:
    """What a match takes; nothing where it asks for what gateways don't know of callers."""
    if match.source_labels or match.source_namespace:
        return []
    sides = sorted({name == MESH for name in match.gateways or document.spec.gateways}) or [False, True]
    names = match.sni_hosts if isinstance(match, TlsMatchPart) else ("",)
    blocks: Sequence[str | None] = match.destination_subnets or (None,)
    return list(product(sides, names, [match.port], [match.source_subnet], blocks))


def _wider(asked: _Asked) -> Iterator[_Asked]:
    # A wider server name takes nothing away: narrower ones are looked at first, wherever they stand.
    inside, name, port, source, block = asked
    return product([inside], [name], (port, None), (source, None), (block, None))


def _ports_unknown(document: VirtualService, directory: Directory) -> Iterator[Told]:
    """Matches for ports that the hosts don't have; at a Gateway clients may come by any."""
    ports = sorted({port for key in claims(document, directory) for port in directory.ports[key]})
    for index, route in enumerate(document.spec.http if ports else ()):
        for number, match in enumerate(route.match):
            if match.port not in {None, *ports} and set(match.gateways or document.spec.gateways) <= {MESH}:
                message = f"{match.port} is a port of none of the hosts: only a Host header with it fits"
                hint = f"they have {', '.join(map(str, ports))}"
                yield Severity.WARNING, document, f"spec.http[{index}].match[{number}].port", message, hint
