# SPDX-License-Identifier: Apache-2.0
"""Offers the readiness of recovery plans as this process sees it."""

import time
from collections.abc import Iterator

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from gtm.control.manager import Manager
from gtm.model.readiness import Readiness
from gtm.recovery.plans.readiness.evaluate import fleet_readiness
from gtm.recovery.plans.readiness.evidence import Observer


def observer_of(manager: Manager) -> Observer:
    return Observer(manager.name, time.time(), manager.ready and manager.connected)


def readiness_metrics(manager: Manager) -> Iterator[Metric]:
    ready = GaugeMetricFamily(
        "gtm_recovery_ready", "1 if the recovery plan is ready; 0 in any other state", labels=["plan"]
    )
    data_age = GaugeMetricFamily(
        "gtm_recovery_data_age_seconds",
        "The age of the standby's newest data at the last check; absent if unknown",
        labels=["plan"],
    )
    for plan in fleet_readiness(manager.world, observer_of(manager)).values():
        ready.add_metric([plan.plan], plan.state is Readiness.READY)
        if plan.data_age_s is not None:
            data_age.add_metric([plan.plan], plan.data_age_s)
    yield from (ready, data_age)
