# SPDX-License-Identifier: Apache-2.0
"""The authorities that docs/gateways/routes.md tells callers to send."""

import pytest

from gtm.control.writes.plan_change import with_changes_applied
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.xds.service_policies import translate_services
from tests.unit.api.handlers.test_analyze import CANARY, SERVICE, SUBSETS


@pytest.mark.parametrize("host", ["web", "web.shop", "web.shop.svc", "web.shop.svc.cluster.local"])
def test_a_name_that_documents_understand_is_no_authority(host: str) -> None:
    documents, _ = load_documents(SERVICE + SUBSETS + CANARY.replace("[web]", f"[{host}]"))
    (service,), _ = translate_services(with_changes_applied(World(), documents))
    assert service.http_rules
    assert (*service.hosts.domains, *service.hosts.attached) == (
        "web.shop.global",
        "web.shop.svc.clusterset.local",
    )
