# SPDX-License-Identifier: Apache-2.0
"""Describes the DNS answers that differ from the plan because a node follows its own health checks."""

from gtm.control.manager import Manager
from gtm.incidents.dns import local_answer_incident, local_answers_by_node
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.wording import alert_text


def local_answer_alerts(manager: Manager, service_filter: str = "") -> list[str]:
    """Return the deviations of this process and, while etcd is reachable, those of other DNS nodes.

    `service_filter` limits them to one service, as `namespace/name`.
    """
    own = manager.local_answers()
    facts = LocalProcessHealth(
        process_name=manager.name, is_etcd_connected=manager.connected, answers_differing_from_plan=own
    )
    alerts = []
    for node, (answers, count) in local_answers_by_node(manager.world, facts).items():
        shown = [answer for answer in answers if service_filter in ("", answer.service)]
        alerts += [alert_text(local_answer_incident(node, [answer])) for answer in shown]
        if not shown and count > len(answers):
            hint = "query its API to see whether this service is affected"
            alerts.append(f"{node} differs from the plan in {count} cases; {hint}")
    return alerts
