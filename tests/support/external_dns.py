# SPDX-License-Identifier: Apache-2.0
"""The planner, TXT registry and in-memory provider of the real external-dns (tests/external_dns)."""

import asyncio
import json
import os
import re
from pathlib import Path

import pytest

_GO_MOD = Path(__file__).parents[1] / "external_dns" / "go.mod"
_VERSION = re.search(r"sigs\.k8s\.io/external-dns (v\S+)", _GO_MOD.read_text())[1]
_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "gtm" / f"external-dns-{_VERSION}"
PLANNER = _CACHE / "external-dns-planner"
CRD = _CACHE / "dnsendpoints.externaldns.k8s.io.yaml"
NEEDS_EXTERNAL_DNS = pytest.mark.skipif(
    not (PLANNER.exists() and CRD.exists()), reason="no external-dns: .ci/setup external-dns"
)


class ExternalDns:
    """One external-dns with an empty zone."""

    def __init__(self, zone, policy):
        self._arguments = zone, policy

    async def __aenter__(self):
        pipe = asyncio.subprocess.PIPE
        self._process = await asyncio.create_subprocess_exec(
            PLANNER, *self._arguments, stdin=pipe, stdout=pipe
        )
        return self

    async def __aexit__(self, *_):
        self._process.stdin.close()
        await self._process.communicate()

    async def sync(self, objects):
        """Reconcile once. Return the provider's weights by type and set identifier, or else its addresses."""
        self._process.stdin.write(json.dumps({"items": objects}).encode() + b"\n")
        records_by_type = {}
        for record in json.loads(await self._process.stdout.readline()):
            if record["recordType"] == "TXT":
                continue
            if "setIdentifier" in record:
                (weight,) = record["providerSpecific"]
                records_by_type.setdefault(record["recordType"], {})[record["setIdentifier"]] = int(
                    weight["value"]
                )
            else:
                records_by_type[record["recordType"]] = record["targets"]
        return records_by_type
