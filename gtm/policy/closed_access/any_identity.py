# SPDX-License-Identifier: Apache-2.0
"""Finds the policies that deny `*`, which callers without a certificate do not match. Pure.

Such a policy admits callers instead of denying them, but its author needs the same notice before an upgrade.
"""

from collections.abc import Iterator

from gtm.model.caller_checks import is_any_identity
from gtm.model.security import NEVER, ServiceSecurity
from gtm.model.workload_identity import replace_checks
from gtm.policy.closed_access.record import ClosedAccess
from gtm.policy.translate.authorization import by_target, security_of
from gtm.policy.translate.document_set import DocumentSet


def find_any_identity_denials(resources: DocumentSet) -> Iterator[ClosedAccess]:
    index = by_target(resources.policies)
    policies = {
        policy.key: policy
        for service in resources.proxied
        for policy in index.of(service)
        if policy.action in {"ALLOW", "DENY"}
        and any(_denies_any_identity(security_of(port, [policy], ())) for port in service.by_port())
    }
    for policy in policies.values():
        yield ClosedAccess(
            cause="any-identity",
            resource=policy,
            field_path="spec.rules",
            message="`*` matches only callers with a certificate, so this rule admits the internal callers "
            "without one",
            fix="to deny all internal callers, list the clusters' trust domains in trustDomains instead",
            services=(),
        )


def _denies_any_identity(security: ServiceSecurity) -> bool:
    without = replace_checks(
        security, lambda check, helps: NEVER if is_any_identity(check) and not helps else check
    )
    return without != replace_checks(security, lambda check, _: check)
