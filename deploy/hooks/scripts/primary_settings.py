# SPDX-License-Identifier: Apache-2.0
"""Shows the standby how the primary would follow it after a move.

Only a privileged user can read `primary_conninfo`, and a promotion must work without the primary. The primary
therefore stores these settings in the comment of the heartbeat's table, which replicates like any other data.
"""

import json
import re
from dataclasses import asdict, dataclass
from urllib.parse import unquote

from hook import setting
from replication import query

_APPLICATION_NAME = re.compile(r"\bapplication_name\s*=\s*(?:'((?:\\.|[^'\\])*)'|([^\s&]+))")
_READ_COMMENT = "select obj_description(to_regclass('public.gtm_heartbeat'), 'pg_class')"
_READ_SETTINGS = """
    select json_build_array(
        current_setting('primary_conninfo'),
        current_setting('cluster_name'),
        current_setting('primary_slot_name'),
        array(
            select slot_name from pg_replication_slots
            where slot_type = 'logical' and not temporary order by slot_name
        )
    )
"""


@dataclass(frozen=True)
class PrimarySettings:
    site: str
    can_follow: bool
    standby_name: str
    """Its `application_name` as a standby. Empty if that is unknown."""
    slot_name: str
    logical_slots: list[str]


def _standby_name(conninfo: str, cluster_name: str) -> str:
    if given := _APPLICATION_NAME.findall(conninfo):
        name = "".join(given[-1])
        return unquote(name) if conninfo.startswith("postgres") else re.sub(r"\\(.)", r"\1", name)
    # A service file can set the name too.
    return "" if re.search(r"\bservice\s*=", conninfo) else cluster_name or "walreceiver"


def publish() -> None:
    """Run this on the primary."""
    conninfo, cluster_name, slot_name, logical_slots = json.loads(query(_READ_SETTINGS))
    settings = PrimarySettings(
        site=setting("SITE"),
        can_follow=bool(conninfo),
        standby_name=_standby_name(conninfo, cluster_name),
        slot_name=slot_name if conninfo else "",
        logical_slots=logical_slots,
    )
    comment = json.dumps(asdict(settings))
    if comment != query(_READ_COMMENT):
        sql = "set synchronous_commit = local; comment on table public.gtm_heartbeat is :'comment'"
        query(sql, comment=comment)


def of_other_site() -> PrimarySettings | None:
    """Return None if the other site has published nothing yet."""
    try:
        settings = PrimarySettings(**json.loads(query(_READ_COMMENT)))
    except (ValueError, TypeError):
        return None
    return None if settings.site == setting("SITE") else settings
