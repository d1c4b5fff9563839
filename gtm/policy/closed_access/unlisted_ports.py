# SPDX-License-Identifier: Apache-2.0
"""Finds the deny-all policies that close the unlisted ports of injected pods."""

from collections.abc import Iterator

from gtm.model.interception import EXCLUDE_INBOUND_PORTS
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.document_set import DocumentSet
from gtm.policy.translate.pod_policies import closes_unlisted_ports


def find_closed_pod_ports(resources: DocumentSet) -> Iterator[ClosedAccess]:
    """The resources do not show the pods' ports, so only the policy's author can tell that none is needed."""
    if not any(identity.spec.meshes for identity in resources.workload_identities[:1]):
        return  # Without a mesh, sidecars enforce no policy.
    for policy in filter(closes_unlisted_ports, resources.policies):
        yield ClosedAccess(
            cause="unlisted-ports",
            resource=policy,
            field_path="spec.rules",
            message=(
                "has no rules, so newly injected pods that it selects deny connections to every port that no "
                "service lists, such as a metrics or replication port"
            ),
            fix=(
                "name each port that must stay open in a rule of another ALLOW policy, or in the pods' "
                f"annotation {EXCLUDE_INBOUND_PORTS}"
            ),
            services=(),
        )
