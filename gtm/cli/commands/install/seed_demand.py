# SPDX-License-Identifier: Apache-2.0
"""`gtm seed-demand`: imports a service's demand history from Prometheus or a CSV file.

The command queries Prometheus itself, so managers need no access to it.
"""

import math
import time
from pathlib import Path
from typing import Annotated
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import aiohttp
import msgspec
import typer

from gtm.cli.commands.inspect.forecast import ServiceArgument
from gtm.cli.names import NamespaceOption, resolve_service
from gtm.cli.output import ApiAccess, Output, OutputOption, api_command, print_stderr, show_line
from gtm.forecast.csv_samples import read_samples
from gtm.forecast.steps import HISTORY_DAYS, HISTORY_STEPS, MAX_HORIZON_S, STEP_S, format_utc_minute, step_at
from gtm.model.errors import ConfigError, GtmError
from gtm.model.ids import UnixTime
from gtm.model.report import MAX_REQUEST_RATE
from gtm.runtime.files.encoding import read_text
from gtm.runtime.files.web_pki import web_pki_context
lazy from gtm.forecast.series import resample

_MAX_BYTES = 64 << 20
_QUERY_TIMEOUT_S = 150
"""Longer than Prometheus's own default limit, so that its error arrives first."""
_RequestRateSamples = list[tuple[float, float]]


class _RangeSeries(msgspec.Struct):
    values: list[tuple[UnixTime, str]]
    """Prometheus's samples: each is a Unix time and a value as text."""


class _PrometheusRangeData(msgspec.Struct):
    result: list[_RangeSeries] = []


class _RangeResponse(msgspec.Struct):
    status: str
    data: _PrometheusRangeData | None = None
    error: str = ""


@api_command
async def seed_demand(
    access: ApiAccess,
    service: ServiceArgument,
    csv: Annotated[
        Path | None, typer.Option("--csv", metavar="FILE", help="Read this file. '-' reads standard input.")
    ] = None,
    column: Annotated[
        str, typer.Option("--column", metavar="TITLE", help="The file's column of rates.")
    ] = "",
    timezone: Annotated[
        str,
        typer.Option("--timezone", metavar="ZONE", help="The zone of the file's times without an offset."),
    ] = "UTC",
    end_now: Annotated[
        bool, typer.Option("--end-now", help="Shift all times so that the last one is now, to try old data.")
    ] = False,
    prometheus: Annotated[
        str, typer.Option("--prometheus", metavar="URL", help="Query this Prometheus server.")
    ] = "",
    query: Annotated[str, typer.Option("--query", metavar="PROMQL", help="A query for one series.")] = "",
    prometheus_token: Annotated[
        Path | None, typer.Option("--prometheus-token-file", metavar="FILE", help="A bearer token for it.")
    ] = None,
    prometheus_ca: Annotated[
        Path | None, typer.Option("--prometheus-ca-file", metavar="FILE", help="The CA of its certificate.")
    ] = None,
    clear: Annotated[bool, typer.Option("--clear", help="Remove the imported history.")] = False,
    output: OutputOption = Output.TABLE,
    namespace: NamespaceOption = "",
) -> None:
    """Import a service's demand history from Prometheus or a CSV file, for forecasts.

    The rates are the requests per second of the whole service, in all clusters. The last 22 days are used. An
    import replaces the previous one, and never replaces demand that gtm recorded itself.

    Examples:

    gtm seed-demand shop/web --csv web.csv --timezone Europe/Berlin

    gtm seed-demand shop/web --prometheus http://localhost:9090 --query 'sum(rate(http_requests_total[5m]))'
    """
    if [bool(csv), bool(prometheus), clear].count(True) != 1 or bool(prometheus) != bool(query):
        raise ConfigError(["pass one of --csv FILE, --prometheus URL with --query PROMQL, or --clear"])
    body: dict[str, object] = {"start": 0, "rates": []}
    if csv:
        body = _seed_request(_read_csv_samples(csv, column, timezone), shift_samples_to_now=end_now)
    elif prometheus:
        token = _read_prometheus_token(prometheus_token) if prometheus_token else ""
        body = _seed_request(
            await _query_prometheus(prometheus, query, token, prometheus_ca), shift_samples_to_now=end_now
        )
    async with access.connect() as client:
        key = await resolve_service(client, service, namespace)
        response = await client.post(f"services/{key}/forecast/seed", body)
    message = f"imported {response['values']} five-minute values; see `gtm forecast {key}`"
    show_line(response, output, "removed the imported history" if clear else message)


def _read_csv_samples(path: Path, rate_column_title: str, timezone: str) -> _RequestRateSamples:
    try:
        zone = ZoneInfo(timezone)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise ConfigError([f"--timezone: {timezone} is not a time zone such as Europe/Berlin"]) from None
    with typer.get_binary_stream("stdin") if str(path) == "-" else path.open("rb") as file:
        data = file.read(_MAX_BYTES + 1)
    if len(data) > _MAX_BYTES:
        raise ConfigError([f"{path}: is larger than 64 MiB; export {HISTORY_DAYS} days in five-minute steps"])
    try:
        return read_samples(data, rate_column_title=rate_column_title, default_timezone=zone)
    except ConfigError as error:
        raise ConfigError([f"{path}: {message}" for message in error.faults]) from error


def _read_prometheus_token(path: Path) -> str:
    token = read_text(path, errors="replace").strip()
    if not (token and token.isascii() and token.isprintable()):
        raise ConfigError([f"--prometheus-token-file: {path} must hold one line with the token"])
    return token


async def _query_prometheus(url: str, query: str, token: str, ca_file: Path | None) -> _RequestRateSamples:
    """Return the last value of each step. Raises ConfigError unless the query yields one series of rates."""
    end = step_at(time.time()) * STEP_S
    time_range = {"start": end - (HISTORY_STEPS - 1) * STEP_S, "end": end, "step": STEP_S}
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(_QUERY_TIMEOUT_S)) as session,
            session.get(
                f"{url.rstrip('/')}/api/v1/query_range",
                params={"query": query, **{name: str(value) for name, value in time_range.items()}},
                headers=headers,
                ssl=web_pki_context(ca_file),
            ) as response,
        ):
            data = bytearray()
            async for chunk in response.content.iter_any():
                data += chunk
                if len(data) > _MAX_BYTES:
                    raise ConfigError(["--query: returned more than 64 MiB; wrap it in sum(...)"])
        decoded = msgspec.json.decode(data, type=_RangeResponse)
    except msgspec.DecodeError:
        raise ConfigError(
            [f"--prometheus: HTTP {response.status} is not a result of a range query"]
        ) from None
    except ValueError, aiohttp.NonHttpUrlClientError:
        raise ConfigError(["--prometheus: expected a URL such as http://localhost:9090"]) from None
    except (aiohttp.ClientError, TimeoutError) as error:
        raise GtmError(f"--prometheus: the query failed: {str(error) or 'timed out'}") from error
    if decoded.status != "success" or decoded.data is None:
        raise ConfigError([f"--query: Prometheus rejected it: {decoded.error}"])
    if len(results := decoded.data.result) != 1:
        fix = "wrap it in sum(...)" if results else "check its metric and labels"
        raise ConfigError([f"--query: returned {len(results)} series instead of one; {fix}"])
    samples = [(unix_s, float(text)) for unix_s, text in results[0].values if math.isfinite(float(text))]
    if not samples or not all(0 <= rate <= MAX_REQUEST_RATE for _, rate in samples):
        raise ConfigError([f"--query: must return rates from 0 to {MAX_REQUEST_RATE:g} requests per second"])
    return samples


def _seed_request(samples: _RequestRateSamples, *, shift_samples_to_now: bool) -> dict[str, object]:
    """Return the request body for these samples. Raises ConfigError if they are too old or in the future."""
    now_s = time.time()
    last_s = max(unix_s for unix_s, _ in samples)
    if shift_samples_to_now:
        shift_s = (step_at(now_s) - step_at(last_s)) * STEP_S
        samples = [(unix_s + shift_s, rate) for unix_s, rate in samples]
    elif last_s > now_s + STEP_S:
        raise ConfigError([f"the last time, {format_utc_minute(last_s)}, is in the future; check --timezone"])
    series = resample(samples, step_at(now_s))
    if series is None or (series.last_step + 1) * STEP_S < now_s - MAX_HORIZON_S:
        fix = "Export newer data, or pass --end-now to try it anyway"
        raise ConfigError(
            [f"the last time, {format_utc_minute(last_s)}, is not within the last 7 days. {fix}"]
        )
    if skipped := sum(step_at(unix_s) <= step_at(now_s) - HISTORY_STEPS for unix_s, _ in samples):
        print_stderr(f"skipped {skipped} samples that are older than {HISTORY_DAYS} days")
    rates = [None if math.isnan(rate) else float(f"{rate:.5g}") for rate in series.values]
    return {"start": series.first_step * STEP_S, "rates": rates}
