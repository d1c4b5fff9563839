# SPDX-License-Identifier: Apache-2.0
"""The alert lines that a state gives by itself."""

from gtm.incidents.compute import compute_incidents
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.wording import alert_text


def alarms(world, plan, now_s, *, etcd_connected, has_loaded_state=True) -> list[str]:
    facts = LocalProcessHealth(
        unix_time_s=now_s, is_etcd_connected=etcd_connected, has_loaded_state=has_loaded_state
    )
    return [alert_text(incident) for incident in compute_incidents(world, plan, facts)]
