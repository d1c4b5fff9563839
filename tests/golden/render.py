# SPDX-License-Identifier: Apache-2.0
"""Computes the plan, IR, Envoy resources and zone for each golden case.

A case is a directory in `cases`. Its `input.yaml` holds manifests and `Records` (agent reports and overrides,
by store key), which add to or replace those of `cases/base`. Only the base case shows the whole output.
The others show what differs from it: lists of named items become maps, and `(removed)` marks a missing value.
The IR (gtm.xds.ir) omits every field that has its default value.

`envoy.yaml` shows what the agent sends to one Envoy in the cluster eu, and the inbound resources of sidecars.
The fields of a case's `LocalGateway` section replace those of the base case, which describes them. Two more
fields keep the files small. `extends` names another case to build on and to compare with. `show` lists the
only resource types that the case records. With `rewrites_sidecars`, the sidecars' resources include the
agent's rewrite of their TCP listeners.

`pod` adds the whole configuration of one sidecar as `Pod` (see tests.golden.sidecar). With `nack`, the Envoy
first runs the case that this one extends. It then rejects each resource of `type` that has the text
`containing`, with `message`. `envoy.yaml` shows what it runs in the end, and the agent's report.
"""

import dataclasses
import json
import re
from collections.abc import Mapping
from enum import Enum
from functools import cache
from pathlib import Path

import msgspec
import yaml
from envoy.config.cluster.v3.cluster_pb2 import Cluster
from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf.json_format import MessageToDict
from google.protobuf.wrappers_pb2 import StringValue
from pydantic import BaseModel

from gtm.dns.answer_table.service_inputs import service_dns
from gtm.dns.table import compile_table
from gtm.dns.tools.export_zone import zone_text
from gtm.dns.zone import zone_from_document
from gtm.model.ids import Position, ServiceKey
from gtm.model.security import All, AnyOf, Not
from gtm.model.world import World
from gtm.policy.envoy_filter.type_registry import message_type, type_name_from_url
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.store import codec, keys
from gtm.store.fold import restore_world
from gtm.xds.gateway.metadata_pins import CLUSTER_NAME as PIN_CLUSTER
from gtm.xds.resource import SIDECAR, Resource, XdsSnapshot, make_snapshot
from gtm.xds.resources.listener.tcp_sessions import keep_tcp_sessions
from gtm.xds.resources.names import INLINE_HANDSHAKE_WAIT
from gtm.xds.sidecar.inbound import pack_resources, unpack_resources
from gtm.xds.snapshot import build_snapshot
from gtm.xds.translator.shared_resources import read_catalog
from tests.golden.agent import CLUSTER_NAME, publish
from tests.golden.sidecar import pod_snapshot

CASES = Path(__file__).parent / "cases"
_GATES_VERSION = re.compile(r'"version":"[0-9a-f]{8}\.\d+"')


def case_names():
    return sorted(path.parent.name for path in CASES.glob("*/input.yaml"))


@cache
def read_input(case):
    """Return the case's records by store key and its `LocalGateway` section, with those that it extends."""
    records, gateway, manifests = {}, {}, []
    for value in yaml.load_all((CASES / case / "input.yaml").read_text(), yaml.CSafeLoader):
        if value["kind"] == "Records":
            for key, record in value["records"].items():
                records[key] = codec.decode(key, json.dumps(record).encode())
        elif value["kind"] == "LocalGateway":
            gateway = value
        else:
            manifests.append(value)
    if "extends" in gateway:
        inherited_records, inherited_gateway = read_input(gateway["extends"])
        records, gateway = inherited_records | records, inherited_gateway | gateway
    if not manifests:
        return records, gateway
    documents, findings = load_documents(yaml.dump_all(manifests, Dumper=yaml.CSafeDumper))
    assert not findings, [str(finding) for finding in findings]
    return records | {keys.document(document.key): document for document in documents}, gateway


@cache
def world_of(case):
    return restore_world(World(clock=1000.0), read_input("base")[0] | read_input(case)[0])


@cache
def ir_of(case):
    """Return the IR of each service as plain data."""
    return {str(key): to_plain(parts.service) for key, parts in read_catalog(world_of(case)).services.items()}


def to_plain(value):
    """Convert a part of the IR to data that YAML can hold. Sets are sorted, and defaults are omitted."""
    if isinstance(value, ServiceKey):
        return str(value)
    if isinstance(value, Enum):
        return value.name
    if isinstance(value, BaseModel):
        return value.model_dump(mode="json", exclude_defaults=True)
    if (defaults := field_defaults(value)) is not None:
        fields = {name: getattr(value, name) for name in defaults}
        plain = {name: to_plain(field) for name, field in fields.items() if field != defaults[name]}
        # Only its type says how a condition combines its operands.
        return (
            {type(value).__name__: next(iter(plain.values()), [])}
            if isinstance(value, All | AnyOf | Not)
            else plain
        )
    if isinstance(value, Mapping):
        return {str(key): to_plain(item) for key, item in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(to_plain, value), key=repr)
    return list(map(to_plain, value)) if isinstance(value, tuple | list) else value


def field_defaults(value):
    """Return the default of each field of a dataclass or named tuple, or None for any other value."""
    if dataclasses.is_dataclass(value):
        return {
            field.name: field.default_factory() if callable(field.default_factory) else field.default
            for field in dataclasses.fields(value)
        }
    if hasattr(value, "_fields"):
        return dict.fromkeys(value._fields, dataclasses.MISSING) | value._field_defaults
    return None


def gateway_of(case):
    return read_input("base")[1] | read_input(case)[1]


@cache
def plan_of(case):
    return compute_plan(world_of(case))[0]


@cache
def assignment_of(case):
    return build_snapshot(world_of(case), plan_of(case), CLUSTER_NAME)


def run_agent(case, **gateway_fields):
    records = read_input(case)[0]
    active = {
        ServiceKey.parse(key.removeprefix("active/")): record
        for key, record in records.items()
        if key.startswith("active/")
    }
    section = gateway_of(case) | gateway_fields
    cases = [section.get("extends", "base"), case] if "nack" in section else [case]
    return publish(list(map(assignment_of, cases)), section, active)


@cache
def published(case):
    return run_agent(case)


def envoy_output(case, snapshot):
    """Return an Envoy's resources as plain data, without the values that differ between runs."""
    packed = assignment_of(case).of(SIDECAR)
    if gateway_of(case).get("rewrites_sidecars"):
        packed = {name: rewritten_sidecar(resource) for name, resource in packed.items()}
    sidecars = XdsSnapshot(resources={SIDECAR: packed})
    resources = envoy_resources(snapshot) | envoy_resources(sidecars)
    if pod := gateway_of(case).get("pod"):
        resources["Pod"] = envoy_resources(pod_snapshot(assignment_of(case), pod))
    text = msgspec.json.encode(resources).decode()
    output = json.loads(_GATES_VERSION.sub('"version":"(session and serial)"', text))
    for secret in output["Secret"].values():
        for source in secret.get("tls_certificate", {}).values():
            source |= dict.fromkeys(source, "(generated)")
    if pins := output["ClusterLoadAssignment"].get(PIN_CLUSTER):
        # One line for each, because they only repeat the metadata of other endpoints.
        group = pins["endpoints"][0]
        group["lb_endpoints"] = {
            pin["endpoint"]["address"]["pipe"]["path"]: _one_line(pin["metadata"]["filter_metadata"])
            for pin in group.get("lb_endpoints", ())
        }
    if "nack" in gateway_of(case):
        output["NACKs"] = [
            {"type": nack.type_url, "message": nack.message, "documents": list(nack.documents or ())}
            for nack in published(case).session.status.nacks
        ]
    return {kind: output[kind] for kind in gateway_of(case).get("show", output) if kind in output}


def rewritten_sidecar(packed):
    snapshot = keep_tcp_sessions(
        make_snapshot(Position(0, 0), unpack_resources(packed)), {INLINE_HANDSHAKE_WAIT}
    )
    return pack_resources(
        packed.name, (each for found in snapshot.resources.values() for each in found.values())
    )


def _one_line(metadata):
    return " ".join(sorted(f"{key}={value}" for fields in metadata.values() for key, value in fields.items()))


@cache
def outputs(case):
    """Return the whole plan, the Envoy resources and the zone file."""
    plan = plan_of(case)
    envoy = envoy_output(case, published(case).snapshot)
    return json.loads(msgspec.json.encode(plan)), envoy, zone_file(world_of(case), plan)


def _to_dict(message):
    # Envoy's Python package lacks the type of a composite cluster, so its bytes are shown.
    if isinstance(message, Cluster) and message.cluster_type.name == "envoy.clusters.composite":
        config = message.cluster_type.typed_config
        config.Pack(StringValue(value=f"{config.type_url} {config.value!r}"))
    return MessageToDict(message, preserving_proto_field_name=True)


def envoy_resources(snapshot):
    found = {}
    for url, resources in snapshot.resources.items():
        if type_name_from_url(url).startswith("envoy.") and resources:
            message = message_type(type_name_from_url(url))
            found[message.DESCRIPTOR.name] = {
                str(name): _to_dict(message.FromString(resource.body)) for name, resource in resources.items()
            }
    for service, packed in snapshot.of(SIDECAR).items():
        items = discovery_pb2.DeltaDiscoveryResponse.FromString(packed.body).resources
        inbound = (
            Resource(item.resource.type_url, item.name, item.version, item.resource.value) for item in items
        )
        found[f"Sidecar {service}"] = envoy_resources(make_snapshot(snapshot.position, inbound))
    return found


def zone_file(world, plan):
    zones = [zone_from_document(document) for document in world.dns_zones()]
    client_map = world.client_map().spec
    table = compile_table(
        zones, plan, client_map, serial=1, services=service_dns(world.global_services().values())
    )
    views = range(len(client_map.localities))
    return "\n".join(
        zone_text(table, table.zones[zone.key], view).to_text() for zone in zones for view in views
    )


def by_name(items):
    """Return a list as a map by name, or by position if its items have no distinct names."""
    names = [item.get("name") if isinstance(item, dict) else None for item in items]
    distinct = all(isinstance(name, str) for name in names) and len(set(names)) == len(names)
    return dict(zip(names if distinct else (f"[{n}]" for n in range(len(items))), items, strict=True))


def difference(base, value):
    """Return the parts of `value` that differ from `base`."""
    if isinstance(base, dict) and isinstance(value, dict):
        changed = {key: difference(base.get(key), v) for key, v in value.items() if base.get(key) != v}
        return changed | dict.fromkeys(base.keys() - value.keys(), "(removed)")
    if isinstance(base, list) and isinstance(value, list) and value and isinstance(value[0], dict):
        before, after = by_name(base), by_name(value)
        reordered = list(before) != list(after) and "[0]" not in after
        return difference(before, after) | ({"(order)": list(after)} if reordered else {})
    return value


class Dumper(yaml.CSafeDumper):
    def ignore_aliases(self, data):
        return True


def render(case):
    """Return the expected files of a case by name. An output that equals the base case's has no file."""
    plan, envoy, zone = outputs(case)
    ir = ir_of(case)
    if "show" in gateway_of(case):
        plan, ir, zone = {}, {}, ""
    elif case != "base":
        base = gateway_of(case).get("extends", "base")
        ir = difference(ir_of(base), ir)
        base_plan, base_envoy, base_zone = outputs(base)
        plan, envoy = difference(base_plan, plan), difference(base_envoy, envoy)
        zone = "" if zone == base_zone else zone
    files = {"plan.yaml": plan, "ir.yaml": ir, "envoy.yaml": envoy}
    texts = {name: yaml.dump(value, Dumper=Dumper, width=110) for name, value in files.items() if value}
    return texts | ({"zone.txt": zone} if zone else {})


def stored(case):
    """Return the expected files of a case as they are on disk."""
    return {path.name: path.read_text() for path in (CASES / case).iterdir() if path.name != "input.yaml"}
