# SPDX-License-Identifier: Apache-2.0
"""`GET changes`: the recent changes of resources, with the verdicts of `--undo-if-broken`."""

import msgspec

from gtm.api.adapter import Routes
from gtm.api.schemas.responses import ChangeRow
from gtm.control.api_backend import ApiBackend

routes = Routes()


@routes.get("changes")
async def changes(manager: ApiBackend) -> list[ChangeRow]:
    """List the changes of resources in the last hour, newest first."""
    changes = await manager.change_log.refresh()
    return msgspec.convert(changes[::-1], list[ChangeRow], from_attributes=True)
