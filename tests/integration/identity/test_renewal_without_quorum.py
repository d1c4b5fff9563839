# SPDX-License-Identifier: Apache-2.0
"""A Kubernetes site renews the Secrets that the installer and the chart give to its job, without etcd."""

from datetime import UTC, datetime, timedelta

import pytest

from gtm.installer.values import manager_values
from gtm.model.errors import StoreUnavailable
from gtm.renewal.job import SecretRenewalSettings, run_renewal
from tests.support.helm import find, render
from tests.support.kubernetes import needs
from tests.unit.installer.test_certificates import install, make_fleet
from tests.unit.renewal.fleet import Namespace, verify

pytestmark = [pytest.mark.integration, pytest.mark.kubernetes, needs("helm")]


def _no_quorum(_identity):
    raise StoreUnavailable("no leader")


@pytest.mark.parametrize("custom_name", ["", "custom"])
async def test_the_agent_stays_valid_through_outages_and_clock_steps(custom_name):
    overrides = {"agent": {"identity": {"secrets": {"control": custom_name}}}}
    agent, fleet = custom_name or "edge-control", make_fleet(values=overrides)
    identity = manager_values(fleet, fleet.clusters[0], {})["identity"]
    values = {"site": "eu", "etcd": {"endpoints": ["127.0.0.1:2379"]}, "identity": identity}
    objects = await render("gtm-manager", values)
    assert agent in find(objects, "Role", "gtm-renewal")["rules"][1]["resourceNames"]
    pod = find(objects, "CronJob", "gtm-renewal")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    flags = [argument.split("=", 1) for argument in pod["containers"][0]["args"]]
    settings = SecretRenewalSettings(
        ca_secret_name="gtm-ca",
        identity_secret_names=tuple(value for flag, value in flags if flag == "--identity-secret"),
        manager_secret_name="gtm-manager-identity",
    )
    stored = install(values=overrides)
    secrets = Namespace({ref.name: data for ref, data in stored.items() if ref.cluster == "eu"})
    for day in (11, 100, 900, 101):
        now = datetime.now(UTC) + timedelta(days=day)
        errors = await run_renewal(settings, secrets, _no_quorum, now)
        assert errors == ["the agents' requests were not signed: no leader"]
        verify(secrets[agent], secrets["gtm-etcd-identity"], now)
