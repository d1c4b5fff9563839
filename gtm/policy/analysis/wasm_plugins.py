# SPDX-License-Identifier: Apache-2.0
"""The rule of `gtm analyze` for WasmPlugins."""

from collections.abc import Iterator

from gtm.model.document import WasmPlugin
from gtm.policy.finding import Finding, Severity
from gtm.policy.translate.authorization import by_target, selects_ingress_gateway
from gtm.policy.translate.document_set import DocumentSet


def wasm_plugin_targets(resources: DocumentSet) -> Iterator[Finding]:
    """Reports WasmPlugins that select no service, or that cannot run on some of a service's traffic."""
    if not resources.plugins:
        return
    index = by_target(resources.plugins)
    unused = {plugin.key: plugin for plugin in resources.plugins if not selects_ingress_gateway(plugin)}
    for service in resources.proxied:
        for plugin in index.of(service):
            unused.pop(plugin.key, None)
            if non_http_ports := [str(port.port) for port in service.spec.ports if not port.is_http]:
                message = (
                    f"does not run on port {', '.join(non_http_ports)} of {service.service}, "
                    "which is not HTTP"
                )
                yield _finding(plugin, message, "restrict the port with an AuthorizationPolicy")
            if service.spec.passthrough and service.has_requests:
                effect = "bypass it" if plugin.spec.fail_strategy == "FAIL_OPEN" else "are denied"
                message = f"cannot run on TLS passthrough connections to {service.service}, so they {effect}"
                yield _finding(plugin, message, "remove passthrough from the GlobalService")
    for plugin in unused.values():
        yield _finding(plugin, "selects no service, so it never runs", "check its namespace and selector")


def _finding(plugin: WasmPlugin, message: str, hint: str) -> Finding:
    return Finding(
        severity=Severity.WARNING, document=str(plugin.key), path="spec", message=message, hint=hint
    )
