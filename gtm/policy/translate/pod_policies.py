# SPDX-License-Identifier: Apache-2.0
"""Translates AuthorizationPolicies for the ports of injected pods that no service lists. Pure.

Only a deny-all policy closes these ports. The other policies of its pods then decide who may connect.
"""

from collections.abc import Sequence

from gtm.model.document import AuthorizationPolicy, GlobalService
from gtm.model.document.istio.destination_rule import ROOT_NAMESPACE
from gtm.model.security import AccessCondition
from gtm.model.sidecar import OTHER_PORTS, PodPolicy
from gtm.policy.translate.authorization import by_target, selects_ingress_gateway
from gtm.policy.translate.authorization_tcp import connection_security
from gtm.policy.translate.sidecar_ingress import ports_in_rules, with_first_port_renumbered


def closes_unlisted_ports(policy: AuthorizationPolicy) -> bool:
    return policy.action == "ALLOW" and not policy.spec.rules and not selects_ingress_gateway(policy)


def pod_policies(
    services: Sequence[GlobalService], policies: Sequence[AuthorizationPolicy]
) -> tuple[PodPolicy[AccessCondition], ...]:
    """Return the policies that can select the same pod as a deny-all policy, including that policy."""
    namespaces = {policy.metadata.namespace for policy in policies if closes_unlisted_ports(policy)}
    if not namespaces:
        return ()
    relevant = [
        policy
        for policy in policies
        if policy.action in {"ALLOW", "DENY"} and not selects_ingress_gateway(policy)
        if ROOT_NAMESPACE in namespaces or policy.metadata.namespace in {*namespaces, ROOT_NAMESPACE}
    ]
    return tuple(
        _pod_policy(policy, selected) for policy, selected in by_target(relevant).subjects_by_item(services)
    )


def _pod_policy(policy: AuthorizationPolicy, selected: Sequence[GlobalService]) -> PodPolicy[AccessCondition]:
    spec, namespace = policy.spec, policy.metadata.namespace or ""
    targets = [ref.name for ref in (spec.target_ref, *spec.target_refs) if ref is not None]
    labels = spec.selector.match_labels if spec.selector else {}
    return PodPolicy(
        namespace=None if namespace == ROOT_NAMESPACE else namespace,
        labels=None if targets else tuple(sorted(labels.items())),
        services=tuple(sorted(service.service for service in selected)) if labels else (),
        service_names=tuple(targets),
        allows=policy.action == "ALLOW",
        closes_ports=closes_unlisted_ports(policy),
        callers_by_port={
            port: _callers(policy, port) for port in sorted({OTHER_PORTS, *ports_in_rules([policy])})
        },
    )


def _callers(policy: AuthorizationPolicy, port: int) -> AccessCondition:
    """Return the plaintext connections to a container port that the policy matches."""
    service = GlobalService.model_validate(
        {
            "metadata": {"namespace": policy.metadata.namespace, "name": "pod"},
            "spec": {"ports": [{"name": "tcp", "port": 1, "protocol": "TCP"}]},
        }
    )
    spec = policy.spec.model_copy(update={"selector": None, "target_ref": None, "target_refs": ()})
    security = connection_security(
        with_first_port_renumbered(service, port), [policy.model_copy(update={"spec": spec})]
    ).for_clients()
    return (*security.deny, *(security.allow or ()))[0].condition
