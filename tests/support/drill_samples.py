# SPDX-License-Identifier: Apache-2.0
"""Fleets, scenarios and made-up samples for testing a drill's verdict against real forecasts."""

from itertools import count

import msgspec
from msgspec.structs import replace

from gtm.drill.evidence.measurability import check_expectations
from gtm.drill.forecast import forecast, shares_of, trim_forecast_for_storage
from gtm.drill.records import Event, State
from gtm.drill.report.build import DrillRunObservations, build_drill_report
from gtm.drill.report.measurements import SampledRequest
from gtm.drill.report.result import Outcome, Times
from gtm.drill.scenarios.parser import read_drill_scenario
from gtm.lab.setup.manifests import render_documents
from gtm.lab.topology import make_topology
from gtm.model.document_base import API_VERSION
from gtm.model.ids import ServiceKey
from gtm.model.vote import WitnessHeartbeat
from gtm.model.world import World
from gtm.policy.load import load_documents
from gtm.routing.compute import compute_plan
from gtm.routing.simulation.scenarios import settle_ledgers
from gtm.store import keys
from gtm.store.fold import restore_world
from tests.support.fleet_records import profile, report

SITES = ("eu", "us", "ap")
FAULT_AT = 100.0
"""When the first phase begins. Samples start 3 s earlier."""
_SERVICE = """---
apiVersion: {api_version}
kind: GlobalService
metadata: {{namespace: shop, name: {name}}}
spec: {{hosts: [{name}.shop.example.com], ports: [{{name: http, port: 80}}], {fields}}}
"""


def lab_world(**fields_by_service):
    """Return the lab's resources and further services. Every cluster exports those without `targets`."""
    ports = count(20000)
    text = render_documents(make_topology(lambda _address: next(ports)))
    for name, fields in fields_by_service.items():
        text += _SERVICE.format(api_version=API_VERSION, name=name, fields=fields)
    documents, findings = load_documents(text)
    assert sum(each.kind == "GlobalService" for each in documents) == 2 + len(fields_by_service), findings
    records = {keys.document(document.key): document for document in documents}
    exported = [
        "web",
        "checkout",
        *(name for name, each in fields_by_service.items() if "targets" not in each),
    ]
    for site in SITES:
        records[keys.profile(site)] = profile(site)
        records[keys.heartbeat(site)] = WitnessHeartbeat(instance="one", sequence=1)
        records |= {keys.service_report(site, ServiceKey("shop", name)): report(site) for name in exported}
    return settle_ledgers(restore_world(World(clock=1000.0), records))


def targets(*sites, more="dns: {ttl: 10s}"):
    """Return the fields of a service on plain servers, which forward nothing."""
    entries = ", ".join(f"{{cluster: {site}, address: 192.0.2.{SITES.index(site) + 1}}}" for site in sites)
    return f"targets: [{entries}], {more}"


def scenario(expect, *probes, fault="drain, cluster: us", phases="{hold: 20s}"):
    """Each probe is `gtm:NAME`, the name of a service in `shop` to request, or a URL."""

    def provider(probe):
        if probe.startswith("gtm:"):
            return f"tolerance: true, provider: {{type: gtm, service: shop/{probe[4:]}}}"
        url = probe if "://" in probe else f"http://{probe}.shop.example.com/"
        return f"provider: {{type: http, url: '{url}'}}"

    entries = ", ".join(f"{{name: probe {n}, {provider(probe)}}}" for n, probe in enumerate(probes, start=1))
    return read_drill_scenario(
        f"title: t\nsteady-state-hypothesis: {{probes: [{entries}]}}\n"
        f"method: [{{name: f, provider: {{fault: {fault}}}}}]\nphases: [{phases}]\nexpect: {{{expect}}}"
    ).spec


def rejections(world, spec, *, is_lab=False):
    plan = compute_plan(world)[0]
    return check_expectations(plan, spec, forecast(world, spec, is_lab=is_lab), is_lab=is_lab)


def client(label, site, *changes, kind="visit", per_second=2, fails=lambda _site, _number: False, server=""):
    """Return 700 s of samples at `site`. Each change is the seconds into the fault, and the new site."""
    samples = []
    for number in range(-3 * per_second, 700 * per_second):
        elapsed_s = number / per_second
        current = [site, *(name for since_s, name in changes if elapsed_s >= since_s)][-1]
        failed = fails(current, number)
        sample = SampledRequest(
            at=FAULT_AT + elapsed_s,
            kind=kind,
            label=label,
            ok=not failed,
            clusters=(current,) if current else (),
            error="HTTP 503" if failed else "",
            name_server=server,
        )
        samples.append(sample)
    return samples


def drill_state(world, spec, *, is_lab=False, without=()):
    """Return the stored state. `without` names the forecast's fields that an older manager omits."""
    stored = msgspec.to_builtins(trim_forecast_for_storage(forecast(world, spec, is_lab=is_lab)))
    state = State(id="drill-1", title="t", owner="ann", reason="r", began_at=1.0, wall_time_s=1.0, lab=is_lab)
    return replace(state, forecast={name: value for name, value in stored.items() if name not in without})


def report_of(world, spec, *clients, **options):
    """Return the report of a drill that ran to its end and saw these samples."""
    ended_at = FAULT_AT + sum(phase.hold for phase in spec.phases)
    observations = DrillRunObservations(
        state=drill_state(world, spec, **options),
        spec=spec,
        started_at=FAULT_AT - 3,
        fault_at=ended_at - spec.phases[-1].hold,
        fault_ended_at=ended_at,
        ended_at=ended_at,
        shares_before=shares_of(compute_plan(world)[0]),
        observed_times=Times(decided=0.2, restored=1.0),
        restore_error="",
        samples=[sample for samples in clients for sample in samples if sample.at < ended_at],
        events=(Event(3.0, "phase 1: f"),),
        counts_by_gateway={},
    )
    return build_drill_report(observations, Outcome.PASSED, "")


def failures(drill_report):
    """Return what was measured for each expectation that failed."""
    failed = {each.what: each.measured for each in drill_report.expectations if not each.holds}
    assert drill_report.outcome is (Outcome.FAILED if failed else Outcome.PASSED)
    return failed


def with_fault(spec, fault):
    """Return the scenario with a further fault."""
    return spec.model_copy(update={"method": (*spec.method, *scenario("", fault=fault).method)})
