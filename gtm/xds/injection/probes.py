# SPDX-License-Identifier: Apache-2.0
"""Points a pod's probes, HTTP hooks and Prometheus annotations at listeners that need no identity."""

from collections.abc import Collection
from urllib.parse import quote

from gtm.xds.injection.config import FIRST_PROBE_PORT, AppProbeTarget, Manifest, ProbeKind

KEEP_READINESS_PROBE = "gtm.internal/keep-readiness-probe"
"""The pod annotation for load balancers that copy their health check from a probe on the serving port."""
_PROBES = ("startupProbe", "readinessProbe", "livenessProbe")
_SCRAPE_PORT = "prometheus.io/port"
_MAX_PORT = 65535


def parse_port(value: object) -> int | None:
    text = str(value)
    is_number = text.isascii() and text.isdigit() and len(text) <= len(str(_MAX_PORT))
    return int(text) if is_number and 0 < int(text) <= _MAX_PORT else None


def named_ports(container: Manifest) -> dict[str, int]:
    return {port["name"]: port["containerPort"] for port in container.get("ports") or () if port.get("name")}


class ProbeRewriter:
    """Changes the parts of one pod in place, and assigns a listener port to each distinct target."""

    def __init__(self, ports_bypassing_sidecar: Collection[int]) -> None:
        self._excluded_ports = ports_bypassing_sidecar
        self.listener_ports: dict[AppProbeTarget, int] = {}
        self.kept_ports: set[int] = set()

    def rewrite_container(self, container: Manifest, *, keep_http_readiness: bool = False) -> None:
        lifecycle = container.get("lifecycle") or {}
        probes = {name: container.get(name) or {} for name in _PROBES}
        if keep_http_readiness and probes["readinessProbe"].get("httpGet"):
            port = probes.pop("readinessProbe")["httpGet"]["port"]
            if number := parse_port(named_ports(container).get(port, port)):
                self.kept_ports.add(number)
        handlers = [*probes.values(), lifecycle.get("postStart"), lifecycle.get("preStop")]
        for handler in filter(None, handlers):
            self._rewrite_handler(handler, named_ports(container))

    def rewrite_scrape(self, annotations: dict[str, str]) -> None:
        port = parse_port(annotations.get(_SCRAPE_PORT))
        if port is None or port in self._excluded_ports or annotations.get("prometheus.io/scheme") == "https":
            return
        if annotations.get("prometheus.io/scrape") == "true":
            path = _encode_request_path(annotations.get("prometheus.io/path") or "/metrics")
            annotations[_SCRAPE_PORT] = str(self._listener_port(AppProbeTarget("metrics", port, path)))

    def _rewrite_handler(self, probe_or_hook: Manifest, port_by_name: dict[str, int]) -> None:
        action = probe_or_hook.get("httpGet") or probe_or_hook.get("grpc") or probe_or_hook.get("tcpSocket")
        if not action or action.get("host"):
            return
        port = parse_port(port_by_name.get(action["port"], action["port"]))
        if port is None or port in self._excluded_ports:
            return
        if probe_or_hook.get("httpGet"):
            kind: ProbeKind = "https" if action.get("scheme") == "HTTPS" else "http"
            path = _encode_request_path(action.get("path") or "/")
            action.update(
                port=self._listener_port(AppProbeTarget(kind, port, path)), path=path, scheme="HTTP"
            )
        elif probe_or_hook.get("grpc"):
            action["port"] = self._listener_port(AppProbeTarget("grpc", port, "/grpc.health.v1.Health/Check"))
        else:
            # The sidecar accepts every connection, so a TCP probe would always pass.
            del probe_or_hook["tcpSocket"]
            probe_or_hook["httpGet"] = {"path": "/", "port": self._listener_port(AppProbeTarget("tcp", port))}

    def _listener_port(self, target: AppProbeTarget) -> int:
        return self.listener_ports.setdefault(target, FIRST_PROBE_PORT + len(self.listener_ports))


def _encode_request_path(path: str) -> str:
    """Return the path and query in a form that the kubelet sends unchanged."""
    return quote("/" + path.partition("#")[0].removeprefix("/"), safe="/?&=%:@!$'()*+,;[]")
