# SPDX-License-Identifier: Apache-2.0
"""Generates the Helm charts' Envoy bootstrap files and value schemas, and the page kubernetes.md.

A value's description is the `# -- ` comment above it in values.yaml.
"""

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePath
from typing import Any

import yaml

from gtm.model.locality import Locality
from gtm.xds.gateway.bootstrap import SpireAgentSocket, render_bootstrap, render_file_secrets
from gtm.xds.gateway.overload_manager import render_overload_manager
from tests.reference.crds import definitions

ROOT = Path(__file__).resolve().parents[2]
HELM = ROOT / "deploy" / "helm"
CHARTS = ("gtm-manager", "gtm-cluster-agent")
CLUSTER, TRUST_DOMAIN = "@CLUSTER@", "@TRUST-DOMAIN@"
"""Placeholders that the chart's templates replace. Kubernetes expands `$(NODE)` and `$(ZONE)` per pod."""

Found = tuple[str, object, str]
"""A value's path, default and description."""

CHOICES: Mapping[str, Mapping[str, object]] = {
    "agent.replicas": {"type": ["integer", "null"]},
    "identity.provider": {"enum": ["secret", "cert-manager", "spire"]},
    "injection.failurePolicy": {"enum": ["Fail"]},
    "etcd.member.state": {"enum": ["new", "existing"]},
    "image.pullPolicy": {"enum": ["Always", "IfNotPresent", "Never"]},
    "manager.service.type": {"enum": ["LoadBalancer", "NodePort", "ClusterIP"]},
    "dns.service.type": {"enum": ["LoadBalancer", "NodePort", "ClusterIP"]},
    "gateway.service.type": {"enum": ["LoadBalancer", "NodePort", "ClusterIP"]},
    "etcd.member.service.type": {"enum": ["LoadBalancer", "NodePort", "ClusterIP"]},
    "dns.service.externalTrafficPolicy": {"enum": ["Local", "Cluster"]},
    "gateway.service.externalTrafficPolicy": {"enum": ["Local", "Cluster"]},
    "listenAddress": {"pattern": r"^([0-9.]+|\[[0-9a-f:.]+\])$"},
    "site": {"pattern": "^([a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?)?$"},
    "cluster": {"pattern": "^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)?$"},
    "gateway.publicTrustedHops": {"type": ["integer", "null"], "minimum": 0, "maximum": 16},
    "gateway.egressTrustedHops": {"type": ["integer", "null"], "minimum": 0, "maximum": 16},
    "gateway.concurrency": {"type": ["integer", "null"], "minimum": 1},
    "gateway.agentWaitSeconds": {"minimum": 0, "maximum": 120},
    "dns.drainSeconds": {"minimum": 0},
    "agent.services": {"type": ["array", "null"]},
    "externalNameDomains": {
        "items": {"type": "string", "pattern": r"^([A-Za-z0-9_-]{1,63}\.)*[A-Za-z][A-Za-z0-9-]{0,62}\.?$"}
    },
    "hosts": {"items": {"enum": ["ingress", "gateway", "service"]}},
}
"""Constraints that cannot be inferred from a value's default."""


def gateway_files() -> dict[str, str]:
    """Return the bootstrap files of the chart's Envoys, by repository path."""
    mounted = PurePath("/identity")
    files = {
        "bootstrap.json": _bootstrap(mounted),
        "bootstrap-spire.json": _bootstrap(SpireAgentSocket(PurePath("/run/spire/@SOCKET@"))),
        # The template replaces the two limits.
        "overload-manager.json": json.dumps(render_overload_manager(0), indent=2) + "\n",
        **render_file_secrets(
            cluster=CLUSTER, trust_domain=TRUST_DOMAIN, identity_directory=mounted, is_kubernetes_secret=True
        ),
    }
    return {f"deploy/helm/gtm-cluster-agent/files/{name}": text for name, text in files.items()}


def _bootstrap(identity: PurePath | SpireAgentSocket) -> str:
    return render_bootstrap(
        node_id="$(NODE)",
        cluster=CLUSTER,
        trust_domain=TRUST_DOMAIN,
        locality=Locality("@REGION@", "$(ZONE)"),
        agent_address="@AGENT@:18001",
        identity_source=identity,
        is_kubernetes_secret=True,
        admin_address="127.0.0.1:9901",
        sds_files_directory=PurePath("/etc/envoy"),
        metrics_address="@LISTEN@:15090",
    )


def values(node: yaml.Node, lines: list[str], path: str = "") -> Iterator[Found]:
    """Yield the values below `node`, whose path is `path`, in file order."""
    if not isinstance(node, yaml.MappingNode):
        return
    for key, value in node.value:
        about = _about(lines, key.start_mark.line)
        if isinstance(value, yaml.MappingNode) and value.value and not value.flow_style:
            yield from values(value, lines, f"{path}{key.value}.")
        else:
            yield f"{path}{key.value}", yaml.safe_load(yaml.serialize(value)), about


def _about(lines: list[str], number: int) -> str:
    """Return the `# -- ` comment directly above a line."""
    above: list[str] = []
    while number and (match := re.match(r"\s*# (-- )?(.*)", lines[number - 1])):
        above.insert(0, match[2])
        if match[1]:
            return " ".join(above)
        number -= 1
    return ""


def schema(default: object, path: str = "") -> dict[str, Any]:
    """Infer a value's JSON Schema from its default. Mappings reject unknown keys, to catch typos."""
    kinds = {bool: "boolean", int: "integer", str: "string", list: "array"}
    if isinstance(default, dict) and default and not path.endswith(("resources", "Ref")):
        parts = {key: schema(value, f"{path}.{key}".lstrip(".")) for key, value in default.items()}
        if not path:
            parts["global"] = {"type": "object"}  # values that a parent chart shares with its subcharts
        return {"type": "object", "additionalProperties": False, "properties": parts}
    if isinstance(default, dict):
        return {"type": "object"}
    kind = {} if default is None else {"type": kinds[type(default)]}
    return {**kind, **CHOICES.get(path, {})}


def value_schemas() -> dict[str, str]:
    """Return each chart's values.schema.json, by repository path."""
    found = {}
    for chart in CHARTS:
        defaults = yaml.safe_load((HELM / chart / "values.yaml").read_text(encoding="utf-8"))
        whole = {"$schema": "https://json-schema.org/draft-07/schema#", **schema(defaults)}
        found[f"deploy/helm/{chart}/values.schema.json"] = json.dumps(whole, indent=2) + "\n"
    return found


def _values_of(chart: str) -> str:
    text = (HELM / chart / "values.yaml").read_text(encoding="utf-8")
    node = yaml.compose(text)
    assert node
    rows = []
    for path, default, about in values(node, text.splitlines()):
        shown = "" if default in ("", None, [], {}) else f"`{json.dumps(default)}`"
        rows.append(f"| `{path}` | {shown} | {about} |".replace("||", "\\|\\|"))
    return "\n".join(["| value | default | description |", "|---|---|---|", *rows])


def _permissions(file: Path) -> str:
    """Return a table of RBAC rules and their comments. Each rule is YAML, but the template is not."""
    rows, why = [], ""
    for part in re.split(r"^  (?=[-#] )", file.read_text(encoding="utf-8"), flags=re.MULTILINE)[1:]:
        if part.startswith("# "):
            why = part.removeprefix("# ").strip()
        elif "apiGroups" in part:
            (rule,) = yaml.safe_load(
                "\n".join(re.findall(r"^(?:- | {4}).*", part, re.MULTILINE)).replace("\n    ", "\n  ")
            )
            groups = ", ".join(name or "core" for name in rule["apiGroups"])
            rows.append(f"| {groups} | {', '.join(rule['resources'])} | {', '.join(rule['verbs'])} | {why} |")
    return "\n".join(["| group | resources | verbs | purpose |", "|---|---|---|---|", *rows])


def kubernetes() -> str:
    """Return kubernetes.md."""
    own = "\n".join(
        f"- [{name}](../../{path}): `kubectl get {name.partition('.')[0]}`"
        for path in definitions()
        for name in [PurePath(path).stem]
    )
    charts = "\n\n".join(f"## Values of {chart}\n\n{_values_of(chart)}" for chart in CHARTS)
    return f"""# On Kubernetes

Generated by `make reference` from `deploy/helm/` and `gtm/model/document/`. Do not edit this page.
For installation, see [deploy](../../deploy/README.md).

## Ports

| port | exposed by | clients |
|---|---|---|
| 53 UDP, TCP | Service `<release>-dns` | resolvers, from anywhere |
| 8082 | Service `<release>-dns` | witnesses at other sites (mutual TLS) |
| 18000 | Service `<release>-manager` | agents of all clusters (mutual TLS) |
| 8080 | Service `<release>-manager` | operators, witnesses at other sites (TLS) |
| 8080 | manager and DNS node pods | the agents at their own site, while etcd is down (mutual TLS) |
| 2379 | Service `<release>-etcd` | managers, DNS nodes and agents of all clusters (mutual TLS) |
| 2380 | Service `<release>-etcd` | etcd members at other sites (mutual TLS) |
| 15443 | Service `<release>-gateway` | gateways of other clusters, witnesses (mutual TLS) |
| 443 | Service `<release>-gateway` | clients that DNS sent here, witnesses |
| 80 | Service `<release>-egress` | callers within the cluster |
| 18001 | Service `<release>-agent` | the cluster's own gateways (mutual TLS) |
| `agent.callersPort` | Service `<release>-agent` | gRPC clients within the cluster, if it is set |
| 8081 | gtm pods | kubelets, Prometheus |
| 15090 | gateway pods | Prometheus |
| 2381 | etcd pods | kubelets, Prometheus |

## Permissions

Managers and DNS nodes get no Kubernetes API token. The agent has only these permissions:

{_permissions(ROOT / "cluster-agents" / "rbac.yaml")}

With `documents.enabled`, `gtm sync` has these permissions:

{_permissions(HELM / "gtm-manager" / "templates" / "documents.yaml")}

## CustomResourceDefinitions

{own}

{charts}
"""
