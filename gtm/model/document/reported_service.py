# SPDX-License-Identifier: Apache-2.0
"""A GlobalService together with its endpoints' labels and ports, which security policies select by.

Users do not write this type. gtm.policy.translate.endpoint_groups derives it from the agents' reports.
"""

from typing import Self, cast

from gtm.model.document.global_service import GlobalService
from gtm.model.endpoint_labels import UNKNOWN_GROUP, EndpointGroup, Label


class ReportedService(GlobalService):
    """A service whose endpoints are in at least one group."""

    endpoint_groups: tuple[EndpointGroup, ...]
    """The groups in all clusters, with only the labels that a policy or subset tests."""

    @classmethod
    def of(cls, service: GlobalService, groups: tuple[EndpointGroup, ...]) -> Self:
        return cast(
            "Self", cls.model_construct(service.model_fields_set, **vars(service), endpoint_groups=groups)
        )

    def with_labels(self, labels: frozenset[Label]) -> Self:
        """Return the service with only the groups that may have these labels, or with all if none has."""
        groups = tuple(group for group in self.endpoint_groups if labels <= group.labels)
        if groups and UNKNOWN_GROUP in self.endpoint_groups:
            groups = tuple(dict.fromkeys((*groups, UNKNOWN_GROUP)))
        return self.model_copy(update={"endpoint_groups": groups}) if groups else self


def endpoint_groups_of(service: GlobalService) -> tuple[EndpointGroup, ...]:
    """Return the service's groups, which are empty until it has an endpoint."""
    # `isinstance` is slow for a pydantic model of another class.
    return service.endpoint_groups if type(service) is ReportedService else ()
