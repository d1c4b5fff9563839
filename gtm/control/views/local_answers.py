# SPDX-License-Identifier: Apache-2.0
"""Describes the DNS answers that differ from the plan because a node follows its own health checks."""

from typing import Protocol, runtime_checkable

from gtm.control.manager_protocol import Manager
from gtm.incidents.dns import local_answer_incident, local_answers_by_node
from gtm.incidents.facts import LocalProcessHealth
from gtm.incidents.wording import alert_text
from gtm.model.vote import DroppedDnsAddresses


@runtime_checkable
class AnswersLocally(Protocol):
    """A process that may narrow its DNS answers."""

    def local_answers(self) -> tuple[DroppedDnsAddresses, ...]:
        """Return how its answers differ from the plan."""
        ...


def local_answer_deviations_of(manager: object) -> tuple[DroppedDnsAddresses, ...] | None:
    """Return the process's own deviations, or None if it does not answer DNS queries."""
    return manager.local_answers() if isinstance(manager, AnswersLocally) else None


def local_answer_alerts(manager: Manager, service_filter: str = "") -> list[str]:
    """Return the deviations of this process and, while etcd is reachable, those of other DNS nodes.

    `service_filter` limits them to one service, as `namespace/name`.
    """
    own = local_answer_deviations_of(manager)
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
