# SPDX-License-Identifier: Apache-2.0
"""VirtualServices translated into rules, by service: whose hosts they name, and what they come to.

Pure. Of several documents that name one host the oldest has it, for callers inside and for clients each.
Never refuses: what a document may not say is refused where it is read; what it names and isn't there is left
to the rule, which answers for it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from gtm.model.document import VirtualService
from gtm.model.document.traffic import DestinationPart, HttpDestinationPart, HttpMatchPart, HttpRoutePart
from gtm.model.document.traffic_parts import (
    AbortPart,
    CorsPart,
    FaultPart,
    HeaderOperationsPart,
    PercentPart,
    RedirectPart,
    RetriesPart,
    RewritePart,
    StringMatchPart,
    claim_path,
    grpc_code,
)
from gtm.model.ids import ServiceKey
from gtm.model.traffic import (
    MILLION,
    Answer,
    Claim,
    Cors,
    Destination,
    Fault,
    Field,
    HeaderChange,
    HostRules,
    Match,
    Mirror,
    Redirect,
    Retry,
    Rewrite,
    Rule,
    Text,
)
from gtm.policy.directory import MESH, USUAL_PORTS, Directory
from gtm.policy.memo import Memo
from gtm.policy.owners import Owners, owners_of

_Excerpt = dict[str, tuple[ServiceKey, tuple[int, ...], frozenset[str]]]
"""Of a directory: by each host that a document leads to the service, its ports and its subsets."""
_PREFIX = "%PREFIX()%"
_CALLS = ("cancelled", "unavailable")
"""Ends of gRPC calls that are tried again unless a document says for what, as in Istio."""


def host_rules(
    documents: Sequence[VirtualService],
    directory: Directory,
    owners: Owners | None = None,
    memo: Memo | None = None,
) -> dict[ServiceKey, tuple[HostRules, ...]]:
    """Rules by service; `documents` are given oldest first, `owners` are theirs."""
    owners, memo = owners or owners_of(documents, directory), memo or Memo()
    found: dict[ServiceKey, tuple[HostRules, ...]] = {}

    def rules_of(document: VirtualService, key: ServiceKey) -> tuple[Rule, ...]:
        name = id(document), key
        known = memo.call(name, _excerpt, document, directory)
        return memo.call(name, _translated, document, key, directory.ports[key], known)

    for document in documents:
        for key, names in claims(document, directory).items() if document.spec.http else ():
            rules = rules_of(document, key)
            for sides, mine in owners.shares(document, names).items():
                for others, hosts in owners.company(mine) if sides[1] and owners.asked else [((), mine)]:
                    theirs = tuple(rule for each in others for rule in rules_of(each, key))
                    groups = memo.call((key, hosts, sides), _groups, hosts, sides, rules, theirs)
                    found[key] = found.get(key, ()) + groups
    return found


def _excerpt(document: VirtualService, directory: Directory) -> _Excerpt:
    hosts = []
    for route in document.spec.http:
        hosts += [each.destination.host for each in route.route]
        hosts += [each.destination.host for each in route.mirrors]
        hosts += [route.mirror.host] if route.mirror is not None else []
    return {
        host: (key, directory.ports[key], directory.subsets.get(key, frozenset()))
        for host in hosts
        if (key := directory.find(host, document.metadata.namespace or "")) is not None
    }


def _translated(
    document: VirtualService, service: ServiceKey, ports: tuple[int, ...], known: _Excerpt
) -> tuple[Rule, ...]:
    """By an excerpt, so that what becomes of other services translates nothing anew."""
    directory = Directory(
        hosts={key: frozenset() for key, _, _ in known.values()},
        ports={service: ports} | {key: numbers for key, numbers, _ in known.values()},
        subsets={key: subsets for key, _, subsets in known.values()},
        by_name={host: key for host, (key, _, _) in known.items()},
    )
    return translate(document, service, directory)


def _groups(
    hosts: frozenset[str], sides: tuple[bool, bool], rules: Sequence[Rule], theirs: Sequence[Rule]
) -> tuple[HostRules, ...]:
    """A document's rules where it has these authorities; `theirs` are those of others for clients."""
    if not theirs:
        return (HostRules(hosts=hosts, rules=tuple(_seen_at(sides, rules))),)
    parts = [part for rule in (*rules, *theirs) for part in _parts(rule)]
    # As in Istio what takes everything comes last, whoever wrote it.
    parts.sort(key=lambda rule: any(map(takes_everything, rule.matches)))
    clients = HostRules(hosts=hosts, rules=tuple(_seen_at((False, True), parts)))
    if sides[0]:
        return clients, HostRules(hosts=hosts, rules=tuple(_seen_at((True, False), rules)))
    return (clients,)


def _parts(rule: Rule) -> Iterator[Rule]:
    """A rule's matches that take everything apart from the others."""
    for wide in (False, True):
        if matches := tuple(each for each in rule.matches if takes_everything(each) is wide):
            yield replace(rule, matches=matches)


def takes_everything(match: Match) -> bool:
    """Whether it asks nothing of a request."""
    bare = replace(match, path=None, egress=True, public=True) == Match()
    return bare and match.path in {None, Text("prefix", "/")}


def _seen_at(sides: tuple[bool, bool], rules: Iterable[Rule]) -> Iterator[Rule]:
    inside, clients = sides
    for rule in rules:
        matches = [
            replace(match, egress=match.egress and inside, public=match.public and clients)
            for match in rule.matches
        ]
        if left := tuple(match for match in matches if match.egress or match.public):
            yield replace(rule, matches=left)


def longest_waits(traffic: Mapping[ServiceKey, Sequence[HostRules]]) -> dict[ServiceKey, float]:
    """The longest that a rule waits for a service's answer, by service; 0 = without end."""
    found: dict[ServiceKey, float] = {}
    for group in (group for groups in traffic.values() for group in groups):
        for rule in group.rules:
            if rule.timeout_s is None:
                continue
            for key in (each.service for each in rule.destinations if each.service is not None):
                before = found.get(key, rule.timeout_s)
                found[key] = max(before, rule.timeout_s) if before and rule.timeout_s else 0.0
    return found


def claims(document: VirtualService, directory: Directory) -> dict[ServiceKey, frozenset[str]]:
    """Services that a document's hosts name, with the authorities that are meant."""
    found: dict[ServiceKey, frozenset[str]] = {}
    for host in document.spec.hosts:
        for key, names in directory.meant(document, host).items():
            found[key] = found.get(key, frozenset()) | names
    return found


def translate(document: VirtualService, service: ServiceKey, directory: Directory) -> tuple[Rule, ...]:
    """A document's routes as rules for one of the services that it names; routes never met are left out."""
    namespace = document.metadata.namespace or ""
    rules = []
    for index, route in enumerate(document.spec.http):
        found = matches_of(route, document.spec.gateways, directory.ports[service][0])
        matches = tuple(match for match in found if match is not None)
        if matches:
            name = f"{document.metadata.name}/{route.name or index}"
            rules.append(_rule(name, route, matches, namespace, directory))
    return tuple(rules)


def matches_of(route: HttpRoutePart, gateways: tuple[str, ...], first_port: int) -> tuple[Match | None, ...]:
    """A route's matches; None for one that is never met, for want of knowing callers' labels."""
    found = [
        None if part.source_labels or part.source_namespace else _match(part, gateways, first_port)
        for part in route.match or (HttpMatchPart(),)
    ]
    if route.redirect is None:
        return tuple(found)
    redirect = _redirect(route.redirect)
    return tuple(redirect.narrowed(match) if match is not None else None for match in found)


def _rule(
    name: str, route: HttpRoutePart, matches: tuple[Match, ...], namespace: str, directory: Directory
) -> Rule:
    copies = [(each.destination, each.percentage) for each in route.mirrors]
    if route.mirror is not None:
        old = PercentPart(value=route.mirror_percent) if route.mirror_percent is not None else None
        copies.append((route.mirror, route.mirror_percentage or old))
    answer = route.direct_response
    return Rule(
        name=name,
        matches=matches,
        destinations=_destinations(route.route, namespace, directory),
        redirect=_redirect(route.redirect) if route.redirect is not None else None,
        answer=Answer(status=answer.status, body=answer.body.bytes or answer.body.string) if answer else None,
        rewrite=_rewrite(route.rewrite) if route.rewrite is not None else None,
        request=change(route.headers.request),
        response=change(route.headers.response),
        timeout_s=route.timeout,
        retry=_retry(route.retries) if route.retries is not None else None,
        fault=_fault(route.fault) if route.fault is not None else None,
        mirrors=tuple(
            Mirror(
                service=key,
                subset=part.subset or "",
                port=directory.port_of(key, number_of(part)),
                parts=parts(percentage),
            )
            for part, percentage in copies
            if (key := resolve(part, namespace, directory)) is not None
        ),
        cors=_cors(route.cors_policy) if route.cors_policy is not None else None,
    )


def _match(part: HttpMatchPart, gateways: tuple[str, ...], first_port: int) -> Match:
    fields = [
        Field(name, text_of(value))
        for name, value in (
            (":method", part.method),
            (":scheme", part.scheme),
            (":authority", part.authority),
        )
        if value is not None
    ]
    if part.port is not None:
        number = f":{part.port}"
        pattern = f"[^:]+({number})?" if part.port == first_port else f"[^:]+{number}"
        fields.append(Field(":authority", Text("regex", pattern)))
    wanted = [(name, text_of(value), False) for name, value in part.headers.items()]
    wanted += [(name, text_of(value), True) for name, value in part.without_headers.items()]
    fields += [Field(name, text, invert) for name, text, invert in wanted if not claim_path(name)]
    named = part.gateways or gateways
    return Match(
        path=text_of(part.uri) if part.uri is not None else None,
        ignore_case=part.ignore_uri_case,
        headers=tuple(fields),
        queries=tuple(Field(name, text_of(value)) for name, value in part.query_params.items()),
        claims=tuple(
            Claim(path, text, invert) for name, text, invert in wanted if (path := claim_path(name))
        ),
        egress=not named or MESH in named,
        public=not named or any(name != MESH for name in named),
    )


def text_of(part: StringMatchPart) -> Text:
    """How a text must be."""
    if part.exact is not None:
        return Text("exact", part.exact)
    if part.prefix is not None:
        return Text("prefix", part.prefix)
    return Text("regex", part.regex) if part.regex is not None else Text("present")


def _destinations(
    found: Sequence[HttpDestinationPart], namespace: str, directory: Directory
) -> tuple[Destination, ...]:
    return tuple(
        Destination(
            service=(key := resolve(each.destination, namespace, directory)),
            subset=each.destination.subset or "",
            port=directory.port_of(key, number_of(each.destination)),
            # One destination alone gets all, whatever its weight; of several, 0 means nothing.
            weight=each.weight if len(found) > 1 else 1,
            request=change(each.headers.request),
            response=change(each.headers.response),
        )
        for each in found
        if each.weight or len(found) == 1
    )


def resolve(part: DestinationPart, namespace: str, directory: Directory) -> ServiceKey | None:
    """The service of a destination; None where there is none, or it has no such subset."""
    key = directory.find(part.host, namespace)
    if key is None or (part.subset and part.subset not in directory.subsets.get(key, ())):
        return None
    return key


def number_of(part: DestinationPart) -> int | None:
    """The port that a destination names."""
    return part.port.number if part.port is not None else None


def change(part: HeaderOperationsPart) -> HeaderChange:
    """Changes of headers, in the order of their names."""
    return HeaderChange(
        add=tuple(sorted(part.add.items())), set=tuple(sorted(part.set.items())), remove=part.remove
    )


def parts(percentage: PercentPart | None, otherwise: float = 100) -> int:
    """A percentage as parts of a million."""
    return round((otherwise if percentage is None else percentage.value) * MILLION / 100)


def _redirect(part: RedirectPart) -> Redirect:
    port = part.port
    if port is None and part.derive_port == "FROM_PROTOCOL_DEFAULT" and part.scheme is not None:
        port = USUAL_PORTS[part.scheme]
    whole = not part.uri.startswith(_PREFIX)
    return Redirect(
        code=part.redirect_code,
        scheme=part.scheme or "",
        authority=part.authority or "",
        port=port,
        path=part.uri if whole else "",
        prefix=part.prefix_rewrite if whole else part.uri.removeprefix(_PREFIX),
    )


def _rewrite(part: RewritePart) -> Rewrite:
    expression = part.uri_regex_rewrite
    return Rewrite(
        prefix=part.uri or None,
        regex=(expression.match, expression.rewrite) if expression is not None else None,
        authority=part.authority,
    )


def _retry(part: RetriesPart) -> Retry:
    words = [word.strip() for word in part.retry_on.split(",") if word.strip()]
    return Retry(
        attempts=part.attempts or 0,
        per_try_s=part.per_try_timeout,
        conditions=tuple(word for word in words if not word.isdigit()),
        further=() if words else _CALLS,
        codes=tuple(int(word) for word in words if word.isdigit()),
        backoff_s=part.backoff,
    )


def _fault(part: FaultPart) -> Fault:
    delay, abort = part.delay, part.abort or AbortPart(http_status=503)
    return Fault(
        delay_s=delay.fixed_delay if delay is not None else 0.0,
        delay_parts=parts(delay.percentage, delay.percent or 0) if delay is not None else 0,
        abort_status=abort.http_status if part.abort is not None else None,
        abort_grpc=grpc_code(abort.grpc_status) if abort.grpc_status is not None else None,
        abort_parts=parts(abort.percentage, 0),
    )


def _cors(part: CorsPart) -> Cors:
    old = [Text("regex", ".*") if origin == "*" else Text("exact", origin) for origin in part.allow_origin]
    return Cors(
        origins=(*(text_of(origin) for origin in part.allow_origins), *old),
        methods=part.allow_methods,
        headers=part.allow_headers,
        exposed=part.expose_headers,
        max_age_s=part.max_age,
        credentials=part.allow_credentials,
        forward_others={"FORWARD": True, "IGNORE": False}.get(part.unmatched_preflights),
    )
