# SPDX-License-Identifier: Apache-2.0
"""Renders this repository's Helm charts."""

import asyncio
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from tests.support.kubernetes import tool

CHARTS = Path(__file__).parents[2] / "deploy" / "helm"

Tree = dict[str, Any]


async def helm(*arguments: str, values: object = None) -> str:
    """Run helm with the chart values `values`, and return its output. Raises RuntimeError if it fails."""
    process = await asyncio.create_subprocess_exec(
        tool("helm") or "helm",
        *arguments,
        *(("--values", "-") if values is not None else ()),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    output, stderr = await process.communicate(yaml.safe_dump(values).encode())
    if process.returncode:
        raise RuntimeError(f"helm {' '.join(arguments)}: {stderr.decode().strip()}")
    return output.decode()


async def render(chart: str, values: Tree, release: str = "gtm", *options: str) -> list[Tree]:
    """The objects of a chart."""
    text = await helm("template", release, str(CHARTS / chart), "--namespace", "gtm", *options, values=values)
    return parse(text)


def parse(manifests: str) -> list[Tree]:
    """The objects that `helm template` has written."""
    return [tree for tree in yaml.safe_load_all(manifests) if tree]


def find(objects: list[Tree], kind: str, name: str) -> Tree:
    """Return the only object with this kind and name."""
    (match,) = [
        resource for resource in objects if resource["kind"] == kind and resource["metadata"]["name"] == name
    ]
    return match


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Expand `$(NAME)` and `$$` in a container's arguments, as Kubernetes does."""

    def value(match: re.Match[str]) -> str:
        return "$" if match[0] == "$$" else variables.get(match[1], match[0])

    return re.sub(r"\$\$|\$\(([A-Za-z_][A-Za-z0-9_]*)\)", value, text)
