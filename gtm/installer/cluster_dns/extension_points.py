# SPDX-License-Identifier: Apache-2.0
"""Computes the changes to each platform's DNS configuration. Contacts no cluster."""

import json
import re
from collections.abc import Iterable, Mapping

from gtm.installer.cluster import Manifest
from gtm.installer.releases import merge_values

COREDNS = "configmap/coredns"
COREDNS_CUSTOM = "configmap/coredns-custom"
STUB_DOMAINS = "configmap/kube-dns"
KUBE_DNS = "deployment/kube-dns"
NODE_CACHE = "daemonset/node-local-dns"
OPENSHIFT = "dnses.operator.openshift.io/default"

DnsObjects = Mapping[str, Manifest]
"""Those of the objects above that exist."""

_ZONES = ("global", "clusterset.local")
_OWNER = "gtm.internal/cluster-dns"
"""An annotation with the namespace of the installation that changed the object."""
_CUSTOM_KEY = "gtm.server"
_OPENSHIFT_SERVER = "gtm"
# The block has no marker comment, because tools that migrate a Corefile rewrite its text.
_OWN_BLOCK = re.compile(
    r"^global:\d+ clusterset\.local:\d+ \{\s+(bind .*\s+)*errors\s+cache 5\s+forward \. \S+\s+\}\n?",
    re.MULTILINE,
)
_ROOT_BLOCK = re.compile(r"^\s*(?:dns://)?\.(?::(\d+))?\s+\{", re.MULTILINE)


class UnsupportedDns(Exception):
    """The installer cannot change this DNS configuration safely."""


def forwarding_patches(objects: DnsObjects, namespace: str, address: str) -> dict[str, Manifest]:
    """Return the merge patches that forward the zones to `address`. Raises UnsupportedDns."""
    for name, manifest in objects.items():
        if _owner(manifest) not in ("", namespace):
            raise UnsupportedDns(f"{name} forwards to the installation in namespace {_owner(manifest)}")
    removals = removal_patches(objects, namespace)
    original = {name: merge_values(manifest, removals.get(name, {})) for name, manifest in objects.items()}
    if OPENSHIFT in objects:
        patches = {OPENSHIFT: _add_openshift_server(original[OPENSHIFT], address)}
    elif KUBE_DNS in objects:
        patches = {}
    elif COREDNS in objects:
        patches = _add_server_block(original, address)
    else:
        raise UnsupportedDns("found neither CoreDNS, kube-dns nor OpenShift's DNS operator")
    # NodeLocal DNSCache sends only the cluster's domain to CoreDNS, and reads kube-dns's stub domains.
    if KUBE_DNS in objects or NODE_CACHE in objects:
        domains = _stub_domains(original.get(STUB_DOMAINS, {}))
        _check_unclaimed(STUB_DOMAINS, domains)
        patches[STUB_DOMAINS] = _stub_domains_patch(domains | {zone: [address] for zone in _ZONES})
    return {
        name: patch | {"metadata": {"annotations": {_OWNER: namespace}}}
        for name, patch in patches.items()
        if merge_values(objects.get(name, {}), patch) != objects.get(name)
    }


def removal_patches(objects: DnsObjects, namespace: str) -> dict[str, Manifest]:
    """Return the merge patches that undo this installation's changes, and keep everyone else's."""
    owned = {name for name, manifest in objects.items() if _owner(manifest) == namespace}
    patches: dict[str, Manifest] = {}
    corefile = _data(objects.get(COREDNS, {})).get("Corefile", "")
    if COREDNS in owned or (_OWN_BLOCK.search(corefile) and not _owner(objects[COREDNS])):
        patches[COREDNS] = {"data": {"Corefile": _OWN_BLOCK.sub("", corefile)}}
    if COREDNS_CUSTOM in owned:
        patches[COREDNS_CUSTOM] = {"data": {_CUSTOM_KEY: None}}
    if STUB_DOMAINS in owned:
        domains = _stub_domains(objects[STUB_DOMAINS])
        patches[STUB_DOMAINS] = _stub_domains_patch(
            {zone: servers for zone, servers in domains.items() if zone not in _ZONES}
        )
    if OPENSHIFT in owned:
        others = [server for server in _servers(objects[OPENSHIFT]) if server["name"] != _OPENSHIFT_SERVER]
        patches[OPENSHIFT] = {"spec": {"servers": others or None}}
    return {name: patch | {"metadata": {"annotations": {_OWNER: None}}} for name, patch in patches.items()}


def _add_server_block(objects: DnsObjects, address: str) -> dict[str, Manifest]:
    for name in (COREDNS, COREDNS_CUSTOM):
        for key, text in _data(objects.get(name, {})).items():
            if key == "Corefile" or key.endswith((".server", ".override")):
                _check_unclaimed(name, re.split(r'[\s,"]+', _without_comments(text)))
    corefile = _data(objects[COREDNS]).get("Corefile", "")
    directives = _without_comments(corefile)
    root = _ROOT_BLOCK.search(directives)
    if not root or "reload" not in directives.split():
        raise UnsupportedDns(f"{COREDNS} needs a server block for `.` with the plugin `reload`")
    # A block with other addresses would open a second socket on the port, and refuse the queries it gets.
    binds = sorted(set(re.findall(r"^\s*(bind .*\S)", directives, re.MULTILINE)))
    if len(binds) > 1 or any(bind.endswith("{") for bind in binds):
        raise UnsupportedDns(f"{COREDNS} has `bind` rules that cannot be copied to another server block")
    zones = " ".join(f"{zone}:{root[1] or 53}" for zone in _ZONES)
    body = "".join(f"    {line}\n" for line in (*binds, "errors", "cache 5", f"forward . {address}"))
    block = f"{zones} {{\n{body}}}\n"
    if _imports_custom_servers(directives):
        if _CUSTOM_KEY in _data(objects.get(COREDNS_CUSTOM, {})):
            raise UnsupportedDns(f"{COREDNS_CUSTOM} already has the key {_CUSTOM_KEY}")
        return {COREDNS_CUSTOM: {"data": {_CUSTOM_KEY: block}}}
    return {COREDNS: {"data": {"Corefile": block + corefile}}}


def _imports_custom_servers(directives: str) -> bool:
    """Only an import outside all blocks can add a server block."""
    match = re.search(r"import\s+\S*custom/\*\.server", directives)
    before = directives[: match.start()] if match else ""
    return match is not None and before.count("{") == before.count("}")


def _add_openshift_server(operator: Manifest, address: str) -> Manifest:
    servers = _servers(operator)
    _check_unclaimed(OPENSHIFT, (zone for server in servers for zone in server.get("zones", ())))
    if any(server["name"] == _OPENSHIFT_SERVER for server in servers):
        raise UnsupportedDns(f"{OPENSHIFT} already has a server named {_OPENSHIFT_SERVER}")
    forward = {"upstreams": [address], "policy": "Random"}
    added = {"name": _OPENSHIFT_SERVER, "zones": list(_ZONES), "forwardPlugin": forward}
    return {"spec": {"servers": [*servers, added]}}


def _check_unclaimed(object_name: str, words: Iterable[str]) -> None:
    """CoreDNS does not start if two server blocks have the same zone."""
    for word in words:
        zone = word.lower().removeprefix("dns://").partition(":")[0].rstrip(".")
        if zone in _ZONES:
            raise UnsupportedDns(f"{object_name} already has a rule for the zone {zone}")


def _stub_domains(config_map: Manifest) -> dict[str, list[str]]:
    try:
        return dict(json.loads(_data(config_map).get("stubDomains", "").strip() or "{}"))
    except ValueError, TypeError:
        raise UnsupportedDns(f"stubDomains in {STUB_DOMAINS} is not a JSON object") from None


def _stub_domains_patch(domains: Mapping[str, list[str]]) -> Manifest:
    return {"data": {"stubDomains": json.dumps(domains) if domains else None}}


def _without_comments(text: str) -> str:
    return re.sub("#.*", "", text)


def _servers(operator: Manifest) -> list[Manifest]:
    return operator.get("spec", {}).get("servers") or []


def _data(config_map: Manifest) -> dict[str, str]:
    return {key: text for key, text in config_map.get("data", {}).items() if text}


def _owner(manifest: Manifest) -> str:
    return str(manifest["metadata"].get("annotations", {}).get(_OWNER, ""))
