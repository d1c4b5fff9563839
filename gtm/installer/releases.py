# SPDX-License-Identifier: Apache-2.0
"""The two Helm releases of a cluster: their charts, their installed state, and their upgrade."""

import asyncio
import hashlib
import json
import tempfile
import time
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from pathlib import Path

import yaml

from gtm.installer.cluster import ClusterClient, CommandFailed, Manifest, run_program
from gtm.installer.fleet_file import HelmValues
from gtm.installer.platforms.merged_ports import restore_ports
from gtm.model.errors import ConfigError
from gtm.model.ids import UnixTime
from gtm.runtime import bundled

_ABANDONED_AFTER_S = 120.0
"""The installer's Helm runs wait for no pod, so a release that is pending for this long was interrupted."""


@dataclass(frozen=True, slots=True)
class ReleaseDefinition:
    """The name and chart of a Helm release."""

    name: str
    chart: str

    @property
    def chart_path(self) -> Path:
        return bundled.bundled_file_path(bundled.CHARTS) / self.chart

    def with_defaults(self, values: HelmValues) -> HelmValues:
        return merge_values(_default_values(self.chart_path), values)

    def description(self, values: HelmValues) -> str:
        """Return the Helm description of a revision, which identifies the chart's content and the values."""
        content = _chart_digest(self.chart_path) + json.dumps(values, sort_keys=True)
        return f"gtm fleet apply {hashlib.sha256(content.encode()).hexdigest()[:16]}"


MANAGER = ReleaseDefinition("gtm", "gtm-manager")
AGENT = ReleaseDefinition("edge", "gtm-cluster-agent")


@dataclass(frozen=True, slots=True, kw_only=True)
class InstalledRelease:
    """The latest revision of a release."""

    values: HelmValues
    status: str = "deployed"
    description: str = ""
    """The revision's Helm description, with a digest of its chart and values."""
    revision: int = 1
    last_deployed_at: UnixTime = 0.0

    def matches(self, release: ReleaseDefinition, values: HelmValues) -> bool:
        return self.status == "deployed" and self.description == release.description(values)


def merge_values(*layers: HelmValues) -> HelmValues:
    """Merge mappings recursively, as Helm does. Later layers win."""
    merged: HelmValues = {}
    for layer in layers:
        for key, value in layer.items():
            if isinstance(value, dict):
                previous = merged.get(key)
                value = merge_values(previous if isinstance(previous, dict) else {}, value)
            merged[key] = value
    return merged


async def read_release(cluster: ClusterClient, release: ReleaseDefinition) -> InstalledRelease | None:
    try:
        status = json.loads(await cluster.helm("status", release.name, "--output=json", timeout_s=120))
    except CommandFailed as error:
        if "release: not found" in error.stderr:
            return None
        raise
    return InstalledRelease(
        values=status.get("config") or {},
        status=status["info"]["status"],
        description=status["info"].get("description", ""),
        revision=status["version"],
        last_deployed_at=datetime.fromisoformat(status["info"]["last_deployed"]).timestamp(),
    )


async def install_release(cluster: ClusterClient, release: ReleaseDefinition, values: HelmValues) -> None:
    """Install or upgrade a release, without running its hooks or waiting for its pods."""
    arguments = (
        *("upgrade", release.name, str(release.chart_path), "--install", "--no-hooks", "--values=-"),
        f"--description={release.description(values)}",
        "--output=json",
    )
    try:
        status = await cluster.helm(*arguments, stdin=json.dumps(values))
    except CommandFailed as error:
        if "is in progress" in error.stderr:
            await _discard_abandoned_revision(cluster, release)
            status = await cluster.helm(*arguments, stdin=json.dumps(values))
        elif (
            'with "admissionsenforcer"' in error.stderr
        ):  # AKS owns a webhook selector that it has rewritten.
            status = await cluster.helm(*arguments, "--force-conflicts", stdin=json.dumps(values))
        else:
            raise
    await restore_ports(cluster, status)


async def create_for_helm(cluster: ClusterClient, release: ReleaseDefinition, manifest: Manifest) -> None:
    """Create one of a chart's objects ahead of Helm, which adopts it at the next upgrade."""
    owner = {"meta.helm.sh/release-name": release.name, "meta.helm.sh/release-namespace": cluster.namespace}
    await cluster.kubectl(
        *("apply", "--server-side", "--field-manager=helm", "--validate=false", "--filename=-"),
        stdin=json.dumps(merge_values(manifest, {"metadata": {"annotations": owner}})),
    )


async def _discard_abandoned_revision(cluster: ClusterClient, release: ReleaseDefinition) -> None:
    """Unlock a release whose Helm process was killed. A recent operation gets time to finish."""
    pending = await read_release(cluster, release)
    if pending is None or not pending.status.startswith("pending"):
        return
    age_s = max(0.0, time.time() - pending.last_deployed_at)
    await asyncio.sleep(max(0.0, _ABANDONED_AFTER_S - age_s))
    selector = f"owner=helm,name={release.name},version={pending.revision},status={pending.status}"
    await cluster.kubectl("delete", "secrets", f"--selector={selector}")


async def parse_set_flag(flag_name_for_errors: str, key_value_pairs: str) -> HelmValues:
    """Return the values that Helm's `--set` makes of `key_value_pairs`. Raises ConfigError."""
    if not key_value_pairs:
        return {}
    with tempfile.TemporaryDirectory() as directory:
        _write_values_dump_chart(Path(directory))
        try:
            output = await run_program(
                ["helm", "template", directory, f"--set={key_value_pairs}"], flag_name_for_errors
            )
        except CommandFailed as error:
            raise ConfigError(f"{flag_name_for_errors}: {error.stderr}".splitlines()) from None
    return dict(yaml.safe_load(output)["values"])


def _write_values_dump_chart(directory: Path) -> None:
    (directory / "Chart.yaml").write_text("{apiVersion: v2, name: echo, version: 1.0.0}")
    (directory / "templates").mkdir()
    (directory / "templates" / "values.yaml").write_text("values: {{ toJson .Values }}")


@cache
def _default_values(chart_path: Path) -> HelmValues:
    return dict(yaml.safe_load((chart_path / "values.yaml").read_bytes()))


@cache
def _chart_digest(chart_path: Path) -> str:
    files = sorted(path for path in chart_path.rglob("*") if path.is_file())
    return hashlib.sha256(b"\0".join(path.read_bytes() for path in files)).hexdigest()
