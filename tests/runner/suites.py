# SPDX-License-Identifier: Apache-2.0
"""The test suites, and how each is split into pytest processes.

A test file belongs to the job that names it most precisely. A new file therefore runs with the rest of
its directory, unless a job lists it.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tests.runner.run import Job, Suite

_CACHE = Path(__file__).parents[2] / ".cache"
_UPGRADES = [
    f"tests/upgrade/test_{name}.py" for name in ("rolling_upgrade", "safe_defaults", "single_active")
]
_PARALLEL = 5
"""Tests of real processes wait for about two thirds of their time."""


def _files(directory: str, names: str) -> list[str]:
    return [f"tests/{directory}/test_{name}.py" for name in names.split()]


def _split(paths_by_job: Mapping[str, Sequence[str]], markers: str) -> dict[str, Job]:
    """One job per entry, by name. A job ignores the files and subdirectories that other jobs list."""
    listed = ["tests/architecture", *_UPGRADES, *(path for paths in paths_by_job.values() for path in paths)]
    jobs = {}
    for name, paths in paths_by_job.items():
        nested = [other for other in listed if any(other.startswith(f"{path}/") for path in paths)]
        jobs[name] = Job(name, ["-m", markers, *(f"--ignore={path}" for path in nested), *paths])
    return jobs


def _select(job: Job, keywords: str) -> Job:
    return replace(job, arguments=[*job.arguments, "-k", keywords])


# In each table, the longest jobs come first.
_UNIT_JOBS = {
    # These tests mostly wait for timers, so they must start early or they leave both cores idle at the end.
    "unit-agent-lab": ["cluster-agents/tests", "tests/unit/lab", "tests/unit/monitor"],
    "unit-drill-sync": [f"tests/unit/{name}" for name in ("drill", "sync", "runtime", "identity")],
    "unit": ["tests/unit"],
    "unit-dns-xds": [*(f"tests/unit/{name}" for name in ("dns", "policy", "xds", "api")), "tests/golden"],
}
_DEFAULT_JOBS = {"failover": _files("e2e", "traffic"), **_UNIT_JOBS}
# These jobs never wait, so they do not run beside tests of real processes.
_CPU_BOUND_JOBS = {
    "simulation": ["tests/simulation"],
    # These files take about half of the simulator's time.
    "regressions": _files("simulation", "recovery_regressions shift_regressions overload_regressions")
    + _files("simulation", "low_rate_regressions incident_regressions"),
    "property": ["tests/property"],
}
_SLOW_JOBS = {
    "standalone": ["tests/integration/standalone"],
    "gateways": ["tests/integration/gateways"],
    "agent": ["tests/integration/agent"],
    "manager": ["tests/integration/manager"],
    "integration": ["tests/integration"],
    "takeover-publishing": [
        f"tests/integration/{name}" for name in ("takeover", "hosted_dns", "dns_publish")
    ],
    "dashboard": ["tests/integration/dashboard"],
    "gateway-connections": _files(
        "integration/gateways", "signals balancers tcp protocols peer_pools connections_of_rules"
    ),
    "store": ["tests/integration/store"],
    "dns": ["tests/integration/dns", "tests/conformance"],
    # This job takes every directory that no other job lists, so no new test is missed.
    "other": ["tests"],
    "gateway-routing": _files("integration/gateways", "traffic hosts rules changes failover_order ports")
    + _files("integration/gateways", "link_loss")
    + _files("integration/xds_engine", "server client envoy"),
    "manager-processes": _files("integration/manager", "mutations failback observe glass"),
    "e2e": ["tests/e2e"],
}
# Building SPIRE takes far longer than these tests, so only `.ci/run all` builds it.
_SPIRE_JOBS = {"spire": _files("integration/identity", "spire spire_agent")}
# These are among the slowest files, and none of them decides a failover or guards against two writers.
_EXTENDED_JOBS = {
    "extended-drills": _files("integration/drills", "peer_disagreement"),
    "extended-manager": _files("integration/manager", "soak drills drill_real_traffic bulk past plan_time")
    + _files("integration/manager", "task_failures notifications process"),
    "extended-gateways": _files("integration/gateways", "interception public_sds mutants stream_windows")
    + _files("integration/gateways", "caller_metrics istio_metrics telemetry backend_traffic wasm_plugins")
    + _files("integration/gateways", "socket_options single_active_stalls public_http")
    + _files("integration/xds_engine", "silent_peers"),
    "extended-agent": [
        "tests/applications",
        *_files("integration/agent", "refused_filters task_failures callers registered_servers public_http"),
        *_files("integration/identity", "missing_users"),
    ],
    "extended-acme": _files("integration/agent", "acme acme_orders"),
    "extended-dashboard": _files("integration/dashboard", "forecasts map incidents nodes recovery rollouts")
    + _files("integration/dashboard", "drills login_methods old_data"),
    "extended-dns": [
        *_files("integration/standalone", "check_agreement slow_peer load_on_sites drill_name_servers"),
        *_files("integration/standalone", "replace_often early_workers slow_start zones_directory"),
        *_files("integration/dns", "encrypted_abuse"),
        *_files("integration/manager", "challenges"),
        *_files("integration/dns_guides", "delegation from_gdnsd lets_encrypt ping production"),
        *_files("integration/monitor", "ingress_traefik"),
    ],
    "extended-rotation": _files("integration/site", "rotation"),
    "extended-install": ["tests/install"],
    "extended-e2e": _files("e2e", "intent drills ports log_levels dashboard_link"),
}
_ORDINARY = _split(
    _DEFAULT_JOBS | _CPU_BOUND_JOBS | _SLOW_JOBS | _SPIRE_JOBS | _EXTENDED_JOBS,
    "not kubernetes and not faults",
)
# The lab's 30 processes take a core on a slow machine, and would starve other tests of real processes.
# The cut-off test sends a fixed rate of requests, which a starved machine cannot serve.
_ORDINARY |= {name: replace(_ORDINARY[name], alone=True) for name in ("e2e", "extended-e2e")}
# Tracing slows the unit tests down, so only `.ci/run all` and `make coverage` trace.
if os.environ.get("TRACE_COVERAGE") == "true":
    _ORDINARY |= {name: replace(_ORDINARY[name], coverage=True) for name in _UNIT_JOBS}

# These tests mostly wait for timers, so they run side by side.
_WAITING_FAULTS = {
    "drill-faults": ["tests/integration/drills"],
    "manager-faults": ["tests/integration/manager", "tests/integration/takeover"],
    "agent-faults": ["tests/integration/agent", "tests/integration/identity"],
    "dns-faults": ["tests/integration/standalone", "tests/integration/dns_guides"],
}
_FAULTS = _split(
    {
        **_WAITING_FAULTS,
        "lab-faults": ["tests/e2e"],
        "failovers": ["tests/disaster", "tests/database"],
        "vms": ["tests/vms"],
        "lab-decisions": _files("e2e", "gray_failure_lab decisions_lab"),
        "faults": ["tests", "cluster-agents/tests"],
        "overload": _files("integration/gateways", "overload"),
    },
    "faults and not kubernetes",
)
# Beside a lab or a flood, the processes of other tests can stall for half a minute.
# The overload tests compare gtm with a plain Envoy under the same load, so nothing else may take the CPU.
_FAULTS |= {name: replace(job, alone=True) for name, job in _FAULTS.items() if name not in _WAITING_FAULTS}

# CI has time for one disaster, the database guide and one fleet of VMs. Its demo adds more faults.
_SHORT_FAULTS = {
    "failovers": "recover_from_a_partition or twenty_switchovers",
    "vms": "five_commands_build_a_fleet",
}
_CI_FAULTS = [_select(_FAULTS[name], keywords) for name, keywords in _SHORT_FAULTS.items()]
_LONG_FAULTS = _FAULTS | {
    name: _select(_FAULTS[name], f"not ({keywords})") for name, keywords in _SHORT_FAULTS.items()
}
# Together they take hours, so `.ci/run all` has a step for each of these suites.
_LONG_FAULT_SUITES = {
    "waiting-faults": list(_WAITING_FAULTS),
    "lab-faults": ["lab-faults", "lab-decisions"],
    "site-faults": ["failovers"],
    "vm-faults": ["vms"],
    "other-faults": ["faults", "overload"],
}

_OLDER_ENVOY = Job(
    "older-envoy",
    [
        "-k",
        "not swap",
        *_files(
            "integration/gateways", "protocols traffic peer_pools envoy_filter hosts security tcp_handshakes"
        ),
        *_files("integration/xds_engine", "envoy"),
        "tests/integration/agent/test_single_active.py::test_the_profile_says_whether_envoy_routes_by_host",
    ],
    {"TEST_ENVOY": str(_CACHE / "older-envoy/envoy/_bin/envoy")},
)
_ENVOY_1_37 = Job(
    "envoy-1.37",
    [
        # That case imitates an older agent, which sends the Wasm module that can crash this Envoy.
        *("-k", "not unadapted"),
        *_files("integration/gateways", "caller_metrics istio_metrics tcp_handshakes tcp_identity_routes"),
        *_files("integration/gateways", "injected_tcp_identity partner_handshakes tcp_admission"),
        *_files("integration/xds_engine", "load_reports"),
    ],
    {"TEST_ENVOY": str(_CACHE / "envoy-1.37/envoy/_bin/envoy")},
)
_OLDER_KUBERNETES = Job(
    "older-kubernetes",
    # test_source.py comes last because it erases the API server's data, which the other files share.
    [
        *_files("integration/deploy", "charts kustomize sync"),
        *_files("integration/kubernetes", "agents hosts imports source"),
    ],
    {"KUBEBUILDER_ASSETS": str(_CACHE / "older-kubernetes/bin")},
)
# Property tests are CPU-bound. The lowest priority keeps them from delaying a suite that runs beside them.
_PROPERTIES = Job("properties", ["-m", "hypothesis", "--timeout=1200"], {"TRIES": "all"}, niceness=19)
_KUBERNETES = _split(
    {
        "kubernetes": ["tests/integration"],
        "installer": ["tests/integration/installer"],
        "charts": ["tests/integration/deploy"],
        # As with the suite `extended`, only `.ci/run all` runs these files.
        "extended-kubernetes": _files(
            "integration/kubernetes", "drills conformance rotation public_certificates"
        )
        + _files("integration/deploy", "fleet")
        + _files("integration/installer", "uninstall existing_etcd manager_volumes preflight"),
    },
    "kubernetes",
)
# Each recovery test installs a fleet, so CI runs only the takeover and rejoin of two sites.
_LONG_RECOVERIES = (
    "(test_etcd_recovery or test_etcd_gitops or test_tie_breaker or test_down_site or test_use.py"
    " or test_git_guide or test_rebuild.py or a_failed_upgrade_resumes or killed_upgrade or operators_pause"
    " or prunes_no_crd) and not the_standby_takes_over"
)
_PLATFORMS = "test_platforms.py or test_cluster_dns.py"
_LONG_CHARTS = "(test_cloudnative_pg_ or test_sync_readiness)"
_CI_CHARTS = _select(_KUBERNETES["charts"], f"not {_LONG_CHARTS}")
_CI_INSTALLER = _select(_KUBERNETES["installer"], f"not ({_LONG_RECOVERIES} or {_PLATFORMS})")
_RECOVERY_VARIANTS = Job("etcd-recovery", ["-k", _LONG_RECOVERIES, "tests/integration/installer"], alone=True)
_QUICK = _split(_UNIT_JOBS, "not kubernetes and not faults and not integration")

SUITES = {
    "default": Suite([_ORDINARY[name] for name in _DEFAULT_JOBS], _PARALLEL),
    "simulation-and-properties": Suite([_ORDINARY[name] for name in _CPU_BOUND_JOBS], _PARALLEL),
    "slow": Suite([_ORDINARY[name] for name in _SLOW_JOBS], _PARALLEL),
    "extended": Suite([_ORDINARY[name] for name in _EXTENDED_JOBS], _PARALLEL),
    "extended-kubernetes": Suite([_KUBERNETES["extended-kubernetes"]]),
    "spire": Suite([_ORDINARY["spire"]]),
    "all": Suite(list(_ORDINARY.values()), _PARALLEL),
    "coverage": Suite([replace(job, coverage=True) for job in _ORDINARY.values()], parallel=2),
    "quick": Suite(list(_QUICK.values()), parallel=2),
    "properties": Suite([_PROPERTIES]),
    "faults": Suite(list(_FAULTS.values()), _PARALLEL),
    "upgrade": Suite([Job("upgrade", _UPGRADES)]),
    "kubernetes": Suite(list(_KUBERNETES.values()), parallel=2),
    "faults-and-kubernetes": Suite(
        [*_CI_FAULTS, _KUBERNETES["kubernetes"], _CI_INSTALLER, _CI_CHARTS], parallel=3
    ),
    **{
        suite: Suite([_LONG_FAULTS[name] for name in jobs], _PARALLEL)
        for suite, jobs in _LONG_FAULT_SUITES.items()
    },
    "installer-recoveries": Suite([_RECOVERY_VARIANTS]),
    "platforms": Suite(
        [_select(_KUBERNETES["installer"], _PLATFORMS), _select(_KUBERNETES["charts"], _LONG_CHARTS)]
    ),
    "older-envoy": Suite([_OLDER_ENVOY, _ENVOY_1_37]),
    "older-kubernetes": Suite([_OLDER_KUBERNETES]),
    "older-versions": Suite([_OLDER_KUBERNETES, _OLDER_ENVOY, _ENVOY_1_37]),
}
