# SPDX-License-Identifier: Apache-2.0
"""Finds DENY policies whose wildcards match every request. Pure."""

from collections.abc import Iterator, Sequence

from gtm.model.document import AuthorizationPolicy
from gtm.model.document.istio.security import AccessRulePart
from gtm.policy.finding import Finding, Severity, finding_on

_MATCH_ALL_VALUES = {"paths": {"*", "/*", "/{**}"}, "methods": {"*"}, "hosts": {"*"}}
"""The values that match every request, by operation field."""


def check_wildcard_denies(policies: Sequence[AuthorizationPolicy]) -> Iterator[Finding]:
    """Report DENY rules that look selective but match every request."""
    for policy in policies:
        for index, rule in enumerate(policy.spec.rules):
            if policy.action == "DENY" and _matches_everything(rule):
                message = "denies every request"
                hint = "limit the rule to the requests to deny"
                yield finding_on(Severity.WARNING, policy, f"spec.rules[{index}].to", message, hint)


def _matches_everything(rule: AccessRulePart) -> bool:
    operations = [{field: values for field, values in target.operation if values} for target in rule.to]
    return not (rule.source or rule.when) and any(
        operation
        and all(
            _MATCH_ALL_VALUES.get(field, set()).intersection(values) for field, values in operation.items()
        )
        for operation in operations
    )
