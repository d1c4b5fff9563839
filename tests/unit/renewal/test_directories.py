# SPDX-License-Identifier: Apache-2.0
"""Renewal in the directories of an installed tie-breaker."""

import json
import shutil
from contextlib import nullcontext
from datetime import datetime, timedelta
from pathlib import Path

from gtm.renewal.connections import DirectorySecrets
from gtm.renewal.job import SecretRenewalSettings, renew_tie_breaker, run_renewal
from gtm.renewal.tie_breaker_request import TieBreakerHost
from gtm.store.memory import MemoryStore
from tests.unit.renewal.fleet import Namespace, verify

_RELEASED = Path(__file__).parents[2] / "upgrade/fixtures/0.4.0/tie-breaker"


async def test_a_released_tie_breaker_keeps_renewing_through_etcd(tmp_path):
    stored = json.loads((_RELEASED / "stored.json").read_text())
    files = DirectorySecrets(shutil.copytree(_RELEASED / "vm", tmp_path / "vm"))
    ca = {name: text.encode() for name, text in stored["ca"].items()}
    secrets, etcd = Namespace(ca=ca, client=await files.read("witness")), nullcontext(MemoryStore())
    host = TieBreakerHost("vm", stored["record"]["machine"]["address"])
    site = SecretRenewalSettings(ca_secret_name="ca", manager_secret_name="client", tie_breaker=host)
    for day in (11, 22, 33, 44):
        now = datetime.fromisoformat(stored["written_at"]) + timedelta(days=day)
        assert not await renew_tie_breaker(files, lambda _: etcd, now)
        assert not await run_renewal(site, secrets, lambda _: etcd, now)
        assert not await renew_tie_breaker(files, lambda _: etcd, now)
        for name in ("etcd", "witness"):
            identity = await files.read(name)
            verify(identity, ca, now)
            assert "pending.key" not in identity
