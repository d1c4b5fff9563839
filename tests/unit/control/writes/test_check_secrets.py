# SPDX-License-Identifier: Apache-2.0
"""No write gives a namespace another's health check secret, and no stored check loses its secret."""

import pytest

from gtm.control.writes.plan_change import prepare
from gtm.control.writes.transactions import Actor, write_documents
from gtm.incidents.resources import resource_incidents, routing_findings
from gtm.model.document import GlobalService, Witness
from gtm.model.errors import ConfigError
from gtm.model.persistent_map import Map
from gtm.model.world import World
from gtm.policy.multicluster.implicit_services import IMPLIED_BY_ANNOTATION
from gtm.store import codec, keys
from gtm.store.memory import MemoryStore


def service(namespace, file_name, name="www", **check):
    check = {key: value for key, value in ({"protocol": "HTTP"} | check).items() if value}
    spec = {
        "hosts": [f"{name}.{namespace}.test"],
        "targets": [{"cluster": "eu", "address": "192.0.2.1"}],
        "healthCheck": {"port": 443, "headers": [{"name": "X-Key", "valueFile": file_name}], **check},
    }
    return GlobalService.model_validate({"metadata": {"namespace": namespace, "name": name}, "spec": spec})


def stored(*documents, **annotations):
    metadata = {"name": "node", "annotations": annotations}
    witness = Witness.model_validate({"metadata": metadata, "spec": {"site": "eu", "region": "eu"}})
    return World(documents=Map({document.key: document for document in (witness, *documents)}))


def severities(world, document, **options):
    findings = prepare(world, [document], **options).findings
    return [finding.severity.value for finding in findings if "secret file" in str(finding)]


async def write(world, document, action="apply"):
    await write_documents(
        MemoryStore(), world, [document], [], Actor(name="ann", reason="test", forced=True), action
    )


@pytest.mark.parametrize("action", ["apply", "rollback"])
@pytest.mark.parametrize("protocol", ["HTTP", "HTTPS", "GRPC"])
@pytest.mark.parametrize("file_name", ["shop/token", "token", "blog", "blog-2/token", "shop/blog/token"])
async def test_a_foreign_secret_is_rejected(file_name, protocol, action):
    world, blog = stored(service("shop", file_name)), service("blog", file_name, protocol=protocol)
    assert any("does not belong to namespace blog" in text for text in prepare(world, [blog]).failed_checks)
    with pytest.raises(ConfigError, match=f"secret file {file_name} does not belong to namespace blog"):
        await write(world, blog, action)


async def test_a_namespace_may_name_its_own_secrets_and_any_ca():
    blog = service("blog", "blog/eu/token", protocol="HTTPS", tls={"caFile": "shop/ca.pem"})
    assert severities(stored(), blog) == []
    await write(stored(), blog)


async def test_a_namespace_keeps_only_the_secret_that_its_stored_check_names():
    world = stored(service("shop", "token"))
    for document in (service("shop", "token", path="/healthz"), service("shop", "token", "api")):
        assert severities(world, document) == ["warning"]
        await write(world, document)
    assert severities(world, service("shop", "other")) == ["error"]


async def test_a_restore_brings_a_check_back_and_names_its_foreign_secret():
    assert severities(stored(), service("shop", "token"), is_restore=True) == ["warning"]
    await write(World(), service("shop", "token"), "restore")


async def test_gtm_up_may_name_any_secret():
    world = stored(**{IMPLIED_BY_ANNOTATION: "gtm up"})
    assert severities(world, service("blog", "shop/token")) == []
    await write(world, service("blog", "shop/token"))


def plaintext_errors(world, document, **options):
    return [text for text in prepare(world, [document], **options).failed_checks if "in plaintext" in text]


def from_store(document):
    return codec.decode(keys.document(document.key), codec.encode(document))


@pytest.mark.parametrize(("protocol", "errors"), [(None, 1), ("HTTP", 0), ("HTTPS", 0)])
def test_a_new_check_sends_a_secret_in_plaintext_only_with_an_explicit_protocol(protocol, errors):
    assert len(plaintext_errors(stored(), service("shop", "shop/a", protocol=protocol))) == errors


def test_only_a_change_that_starts_to_send_a_secret_in_plaintext_is_rejected():
    implicit = service("shop", "shop/a", protocol=None, path="/healthz")
    assert not plaintext_errors(stored(service("shop", "shop/a")), implicit)
    assert not plaintext_errors(stored(), implicit, is_restore=True)
    assert plaintext_errors(stored(service("shop", "shop/a", protocol="HTTPS")), implicit)
    assert plaintext_errors(stored(service("shop", "shop/b")), implicit)


@pytest.mark.parametrize("max_bytes_with_defaults", [0, codec.MAX_BYTES_WITH_DEFAULTS])
def test_a_stored_check_has_an_incident_until_its_protocol_is_written(max_bytes_with_defaults, monkeypatch):
    monkeypatch.setattr(codec, "MAX_BYTES_WITH_DEFAULTS", max_bytes_with_defaults)
    implicit, explicit = service("shop", "shop/a", protocol=None), service("shop", "shop/a")
    world = stored(from_store(implicit))
    (incident,) = resource_incidents(routing_findings(world))
    assert "shop/a in plaintext" in incident.summary
    assert not prepare(world, [implicit]).changed_keys
    assert prepare(world, [explicit]).changed_keys == [explicit.key]
    assert not routing_findings(stored(from_store(explicit)))
