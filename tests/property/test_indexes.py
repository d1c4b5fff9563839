# SPDX-License-Identifier: Apache-2.0
"""Each index gives the same results as a linear search, in the same order."""

from collections.abc import Callable

from hypothesis import given, settings
from hypothesis import strategies as st

from gtm.model.document import AuthorizationPolicy, DestinationRule, EnvoyFilter, GlobalService
from gtm.model.document.index import Index
from gtm.model.document.istio.destination_rule import host_match_rank, index_rules_by_host, rules_for
from gtm.model.document.istio.mixer_quota import QuotaSpecBinding
from gtm.model.document_base import DocumentBase
from gtm.policy.translate.authorization import by_target, selects_service
from gtm.policy.translate.mixer_quota import binds_service, read_mixer
from gtm.xds.patches.patch import Patch, index_patches, patchable_service_of, scope_of
from tests.support.effort import tries


def _mapping(**fields: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    return st.fixed_dictionaries(fields)


_NAME, _NAMESPACE = st.sampled_from(["a", "b"]), st.sampled_from(["a", "shop", "istio-system"])
_LABELS = st.dictionaries(st.sampled_from(["app", "tier"]), _NAME)
_PUBLIC = st.sampled_from(["a.example.com", "b.a.example.com", "a.shop"])
_ENDS = st.sampled_from(["", ".svc", ".svc.cluster.local", ".global", ".svc.clusterset.local"])
_HOST = st.one_of(
    _NAME,
    _PUBLIC,
    st.builds("{}.{}{}".format, _NAME | st.just("*"), _NAMESPACE, _ENDS),
    st.sampled_from(["*", "*.com", "*.a.example.com", "*.local", "*.global"]),
)
_REFS = st.lists(_mapping(kind=st.sampled_from(["Service", "Gateway"]), name=_NAME), max_size=2)
_SELECTOR = st.none() | _mapping(matchLabels=_LABELS)


def _some[Kind: DocumentBase](
    kind: type[Kind], **spec: st.SearchStrategy[object]
) -> st.SearchStrategy[list[Kind]]:
    metadata = _mapping(name=_NAME, namespace=_NAMESPACE, labels=_LABELS)
    whole = st.fixed_dictionaries({"metadata": metadata, "spec": st.fixed_dictionaries(spec)})
    return st.lists(whole.map(kind.model_validate), min_size=2, max_size=6)


SERVICES = _some(
    GlobalService, hosts=st.lists(_PUBLIC, unique=True), ports=st.just([{"name": "a", "port": 80}])
)


def _check[IndexSubject, Item](
    index: Index[IndexSubject, Item],
    subjects: list[IndexSubject],
    items: list[Item],
    fits: Callable[[IndexSubject, Item], object],
) -> None:
    for subject in subjects:
        assert list(index.of(subject)) == [item for item in items if fits(subject, item)]
    assert index.subjects_by_item(subjects) == [
        (item, [one for one in subjects if fits(one, item)]) for item in items
    ]


@settings(max_examples=tries(100), deadline=None)
@given(SERVICES, _some(DestinationRule, host=_HOST, workloadSelector=_SELECTOR))
def test_the_index_of_rules_by_host_matches_a_linear_search(
    services: list[GlobalService], rules: list[DestinationRule]
) -> None:
    _check(index_rules_by_host(rules), services, rules, lambda one, rule: rules_for(one, [rule]))
    _check(
        index_rules_by_host(rules, include_caller_scoped=True),
        services,
        rules,
        lambda one, rule: host_match_rank(one, rule) is not None,
    )


@settings(max_examples=tries(100), deadline=None)
@given(
    SERVICES, _some(AuthorizationPolicy, selector=_SELECTOR) | _some(AuthorizationPolicy, targetRefs=_REFS)
)
def test_the_index_of_policies_by_target_matches_a_linear_search(
    services: list[GlobalService], policies: list[AuthorizationPolicy]
) -> None:
    _check(by_target(policies), services, policies, selects_service)


_BOUND = _mapping(name=_NAME, namespace=_NAMESPACE) | _mapping(service=_HOST)


@settings(max_examples=tries(50), deadline=None)
@given(
    SERVICES,
    _some(
        QuotaSpecBinding,
        services=st.lists(_BOUND, min_size=1, max_size=2),
        quotaSpecs=st.just([{"name": "a"}]),
    ),
)
def test_the_index_of_quota_bindings_matches_a_linear_search(
    services: list[GlobalService], bindings: list[QuotaSpecBinding]
) -> None:
    _check(
        read_mixer(bindings).bindings_by_service,
        services,
        bindings,
        lambda one, binding: binds_service(binding, one),
    )


_PATCHES = (st.sampled_from(["", "shop/a"]) | _HOST).map(
    lambda host: [
        {"applyTo": "CLUSTER", "match": {"cluster": {"service": host}}, "patch": {"operation": "REMOVE"}}
    ]
)


@settings(max_examples=tries(100), deadline=None)
@given(
    SERVICES,
    _some(EnvoyFilter, configPatches=_PATCHES, workloadSelector=_mapping(labels=_LABELS))
    | _some(EnvoyFilter, configPatches=_PATCHES, targetRefs=_REFS),
)
def test_the_index_of_envoy_filter_patches_matches_a_linear_search(
    services: list[GlobalService], filters: list[EnvoyFilter]
) -> None:
    patches = [
        Patch(
            envoy_filter_key=each.key,
            content_hash="",
            index_in_document=0,
            scope=scope_of(each),
            config_patch=config,
            value=None,
        )
        for each in filters
        for config in each.spec.config_patches
    ]
    _check(
        index_patches(patches),
        list(map(patchable_service_of, services)),
        patches,
        lambda one, patch: patch.covers(one),
    )
