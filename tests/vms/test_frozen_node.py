# SPDX-License-Identifier: Apache-2.0
"""The real systemd replaces `gtm up`, restarts a frozen one, and spares a release without keep-alives."""

import pytest

from tests.support import vms
from tests.support.standalone import zone
from tests.support.waiting import until_answered

pytestmark = [
    pytest.mark.integration,
    pytest.mark.faults,
    pytest.mark.skipif(bool(vms.SKIP_REASON), reason=vms.SKIP_REASON),
]

_INSTALL = f"""\
id gtm || useradd --system gtm
mkdir -p /etc/gtm
echo LISTEN=192.0.2.10:53 > /etc/gtm/up.env
cat > /etc/gtm/gtm.yaml <<END
{zone()}END
cd /etc/systemd/system
cp {vms.CHECKOUT}/deploy/systemd/gtm-up.service .
sed 's|^ExecStart=.*|ExecStart=/bin/sleep 600|' gtm-up.service > gtm-older.service
systemctl daemon-reload
systemctl start gtm-older gtm-up
"""


async def test_the_shipped_unit_replaces_a_node_and_restarts_it_once_frozen(tmp_path):
    async with vms.machines(tmp_path, {"ns1": "192.0.2.10"}) as booted:
        run = booted["ns1"].run
        await run(_INSTALL)

        async def starts(count):
            return (await run("journalctl -u gtm-up")).count("gtm is serving") == count

        await until_answered(lambda: starts(1), pause_s=1)
        first_pid = await run("systemctl show -P MainPID gtm-up")
        await run("systemctl reload gtm-up")
        await until_answered(lambda: starts(2), pause_s=1)
        assert await run("systemctl show -P MainPID gtm-up") not in (first_pid, "0\n")
        assert await run("systemctl show -P NRestarts gtm-up") == "0\n"
        await run("systemctl kill --kill-who=main --signal=STOP gtm-up")
        await until_answered(lambda: starts(3), 180, pause_s=1)
        journal = await run("journalctl -u gtm-up")
        assert "Watchdog timeout (limit 30s)" in journal
        assert "most recent call first" in journal
        assert (
            await run("systemctl is-active gtm-older; systemctl show -P NRestarts gtm-older") == "active\n0\n"
        )
