# SPDX-License-Identifier: Apache-2.0
"""Collectors that gateways send spans and logs to, on real sockets: OTLP (gRPC, HTTP) and Zipkin's JSON."""

from dataclasses import dataclass, field
from typing import Any, Self

import grpc
from aiohttp import web
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class Span:
    """One span, with its IDs in hexadecimal."""

    trace: str
    span: str
    parent: str
    service: str
    kind: str
    tags: dict[str, str] = field(default_factory=dict)


class Collector:
    """Keeps what arrives in `spans` and `logs` (the tags of each line, and its text as `body`).

    `headers` are those of the latest OTLP request over HTTP.
    """

    def __init__(self) -> None:
        self.spans: list[Span] = []
        self.logs: list[dict[str, str]] = []
        self.headers: dict[str, str] = {}
        self.port = 0
        self._grpc: grpc.aio.Server | None = None
        self._http: web.AppRunner | None = None

    async def serve_grpc(self, address: str, port: int = 0) -> Self:
        """Accept OTLP over gRPC. Port 0 picks a free port."""
        package = "opentelemetry.proto.collector"
        trace = trace_service_pb2.ExportTraceServiceRequest.FromString
        logs = logs_service_pb2.ExportLogsServiceRequest.FromString
        self._grpc = grpc.aio.server()
        for service, export, deserialize in (
            (f"{package}.trace.v1.TraceService", self._receive_spans, trace),
            (f"{package}.logs.v1.LogsService", self._receive_logs, logs),
        ):
            handler = grpc.unary_unary_rpc_method_handler(export, deserialize, lambda _: b"")
            self._grpc.add_generic_rpc_handlers(
                (grpc.method_handlers_generic_handler(service, {"Export": handler}),)
            )
        self.port = self._grpc.add_insecure_port(f"{address}:{port}")
        await self._grpc.start()
        return self

    async def serve_http(self, address: str) -> Self:
        """Accept OTLP at /v1/traces and Zipkin spans at /api/v2/spans."""
        app = web.Application()
        app.router.add_post("/v1/traces", self._receive_otlp)
        app.router.add_post("/api/v2/spans", self._receive_zipkin)
        self._http = web.AppRunner(app, access_log=None)
        await self._http.setup()
        await web.TCPSite(self._http, address, 0).start()
        self.port = self._http.addresses[0][1]
        return self

    async def close(self) -> None:
        """Stop listening."""
        if self._grpc is not None:
            await self._grpc.stop(None)
        if self._http is not None:
            await self._http.cleanup()

    async def _receive_spans(self, request: Any, _context: object) -> bytes:
        for group in request.resource_spans:
            service = _tags(group.resource.attributes).get("service.name", "")
            # The name of field 2 differs between OTLP versions.
            scopes = getattr(group, group.DESCRIPTOR.fields_by_number[2].name)
            for span in (span for scope in scopes for span in getattr(scope, _second_field_name(scope))):
                self.spans.append(
                    Span(
                        trace=span.trace_id.hex(),
                        span=span.span_id.hex(),
                        parent=span.parent_span_id.hex(),
                        service=service,
                        kind={2: "SERVER", 3: "CLIENT"}.get(span.kind, str(span.kind)),
                        tags=_tags(span.attributes),
                    )
                )
        return b""

    async def _receive_logs(self, request: Any, _context: object) -> bytes:
        for group in request.resource_logs:
            for scope in getattr(group, _second_field_name(group)):
                self.logs += [
                    {**_tags(record.attributes), "body": record.body.string_value}
                    for record in getattr(scope, _second_field_name(scope))
                ]
        return b""

    async def _receive_otlp(self, request: web.Request) -> web.Response:
        body = trace_service_pb2.ExportTraceServiceRequest.FromString(await request.read())
        self.headers = {name.lower(): value for name, value in request.headers.items()}
        await self._receive_spans(body, None)
        return web.Response()

    async def _receive_zipkin(self, request: web.Request) -> web.Response:
        for span in await request.json():
            self.spans.append(
                Span(
                    trace=span["traceId"],
                    span=span["id"],
                    parent=span.get("parentId", ""),
                    service=span["localEndpoint"]["serviceName"],
                    kind=span["kind"],
                    tags=span.get("tags", {}),
                )
            )
        return web.Response(status=202)


def _second_field_name(message: Any) -> str:
    return str(message.DESCRIPTOR.fields_by_number[2].name)


def _tags(attributes: Any) -> dict[str, str]:
    return {attribute.key: attribute.value.string_value for attribute in attributes}
