# SPDX-License-Identifier: Apache-2.0
"""`GET changes`: the recent changes of resources, with the verdicts of `--undo-if-broken`."""

import msgspec

from gtm.api.adapter import Routes
from gtm.api.schemas.responses import ChangeRow
from gtm.control.manager_protocol import Manager
from gtm.control.views.recent_changes import change_log_of

routes = Routes()


@routes.get("changes")
async def changes(manager: Manager) -> list[ChangeRow]:
    """List the changes of resources in the last hour, newest first."""
    changes = await change_log_of(manager).refresh()
    return msgspec.convert(changes[::-1], list[ChangeRow], from_attributes=True)
