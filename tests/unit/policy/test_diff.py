# SPDX-License-Identifier: Apache-2.0
"""Diffs list changes by field. A default value is not a change."""

import json

from gtm.model.document import Document
from gtm.policy.diff import DocumentChangeType, diff
from gtm.policy.load import load_documents

BASE = """apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  ports: [{name: http, port: 80}, {name: admin, port: 81}]
  routing: {strategy: weighted, weights: {eu: 60, us: 40}}
"""


def read(text: str) -> list[Document]:
    documents, findings = load_documents(text)
    assert not findings
    return documents


def test_nothing_changed() -> None:
    spelled_out = BASE.replace("strategy: weighted", "strategy: weighted, failback: auto, ramp: {step: 0.1}")
    assert diff(read(BASE), read(spelled_out)) == []


def test_added_and_removed() -> None:
    other = read(BASE.replace("name: web", "name: api"))
    changes = diff(read(BASE), other)
    assert [(change.change_type, change.document.name) for change in changes] == [
        (DocumentChangeType.ADDED, "api"),
        (DocumentChangeType.REMOVED, "web"),
    ]
    assert str(changes[0]) == "added GlobalService/shop/api"


def test_changed_fields_are_listed_by_path() -> None:
    changed = (
        BASE.replace("us: 40", "us: 50, ap: 1").replace("{name: http, port: 80}, ", "").replace("81", "82")
    )
    changed = changed.replace("strategy: weighted", "strategy: weighted, failback: {after: 10m}")
    [change] = diff(read(BASE), read(changed))
    assert change.change_type is DocumentChangeType.CHANGED
    assert [str(field) for field in change.fields] == [
        "spec.ports[http]: {name: http, port: 80, protocol: HTTP} -> absent",
        "spec.ports[admin].port: 81 -> 82",
        "spec.routing.weights.us: 40 -> 50",
        "spec.routing.weights.ap: absent -> 1",
        "spec.routing.failback: auto -> {after: 10m}",
    ]


def test_an_order_is_a_difference() -> None:
    swapped = BASE.replace(
        "[{name: http, port: 80}, {name: admin, port: 81}]",
        "[{name: admin, port: 81}, {name: http, port: 80}]",
    )
    [change] = diff(read(BASE), read(swapped))
    assert [str(field) for field in change.fields] == ["spec.ports: [http, admin] -> [admin, http]"]


def test_documents_survive_being_written_down() -> None:
    body = BASE.replace("strategy: weighted", "strategy: weighted, ramp: {step: 12.5%, every: 1500ms}")
    [document] = read(body + "  timeouts: {perTry: 700ms}\n")
    assert read(json.dumps(document.model_dump(mode="json"))) == [document]


def _scripts(*codes: str) -> list[Document]:
    lua = "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua"
    values = [{"name": "lua", "typed_config": {"@type": lua, "inline_code": code}} for code in codes]
    patches = [
        {"applyTo": "HTTP_FILTER", "patch": {"operation": "INSERT_FIRST", "value": each}} for each in values
    ]
    head = {"apiVersion": "networking.istio.io/v1alpha3", "kind": "EnvoyFilter"}
    body = {"metadata": {"namespace": "shop", "name": "lua"}, "spec": {"configPatches": patches}}
    return load_documents(json.dumps(head | body))[0]


def test_a_long_value_in_a_list_is_shown_where_it_differs() -> None:
    filler = "-- nothing\n" * 50
    [change] = diff(_scripts("a", f"{filler}x = 1{filler}"), _scripts("a", f"{filler}x = 2{filler}"))
    [field] = change.fields
    assert field.path == "spec.configPatches[1].patch.value.typed_config.inline_code"
    old, new = str(field).split(" -> ")
    assert "\\nx = 1" in old
    assert "\\nx = 2" in new
    assert len(str(field)) < 350


def test_an_insertion_is_one_change_without_empty_defaults() -> None:
    [change] = diff(_scripts("a", "c", "d"), _scripts("a", "b", "c", "d"))
    [field] = change.fields
    assert str(field).startswith("spec.configPatches[1]: absent -> {applyTo: HTTP_FILTER")
    assert ": ," not in str(field)


def test_a_reorder_is_reported_together_with_an_addition() -> None:
    http, admin = "{name: http, port: 80}", "{name: admin, port: 81}"
    changed = BASE.replace(f"{http}, {admin}", f"{admin}, {http}, {{name: debug, port: 82}}")
    [change] = diff(read(BASE), read(changed))
    assert str(change.fields[-1]) == "spec.ports: [http, admin] -> [admin, http, debug]"
