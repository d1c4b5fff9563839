# SPDX-License-Identifier: Apache-2.0
"""How many pages an outage gives, and when. promtool evaluates the shipped rules on generated series."""

import itertools
import re

import pytest
import yaml

from tests.architecture.tree import ROOT
from tests.conformance.test_prometheus import RULES, needs_promtool, promtool

pytestmark = needs_promtool
PAGES = 'ALERTS{severity="page",alertstate="firing"}'
START_S, END_S = 600, 1800


def series(name, value_at, interval_s):
    return {"series": name, "values": " ".join(str(value_at(at)) for at in range(0, END_S, interval_s))}


def responses(status_class, count_at, interval_s, gateway="gw"):
    labels = f'instance="{gateway}",gtm_service="shop/web",gtm_reach="egress"'
    name = f'envoy_cluster_upstream_rq_xx{{{labels},envoy_response_code_class="{status_class}"}}'
    return series(name, count_at, interval_s)


def outage(start_s, duration_s, interval_s, failed_share=1.0, rate=1):
    """Envoy exports a counter only once it has counted."""

    def failed(at):
        return int(min(max(at - start_s, 0), duration_s) * rate * failed_share)

    return [
        responses(5, lambda at: failed(at) or "_", interval_s),
        responses(2, lambda at: at * rate - failed(at), interval_s),
    ]


def expect(expression, at_s, *labels):
    samples = [{"labels": each, "value": 1} for each in labels]
    return {"expr": expression, "eval_time": f"{at_s}s", "exp_samples": samples}


def evaluate(directory, interval_s, cases):
    tests = [
        {"interval": f"{interval_s}s", "input_series": inputs, "promql_expr_test": checks}
        for inputs, checks in cases
    ]
    document = {"rule_files": [str(RULES)], "evaluation_interval": f"{interval_s}s", "tests": tests}
    (directory / "test.yaml").write_text(yaml.safe_dump(document))
    promtool("test", "rules", "test.yaml", folder=directory)


@pytest.mark.parametrize("interval_s", [15, 30])
def test_a_total_outage_pages_within_two_minutes(tmp_path, interval_s):
    page = '{alertname="GtmServiceFails",gtm_service="shop/web"}'
    query = f"count by (alertname, gtm_service) ({PAGES})"
    cases = [
        (outage(start_s, 900, interval_s), [expect(query, start_s), expect(query, start_s + 120, page)])
        for start_s in range(START_S, START_S + interval_s, 7)
    ]
    evaluate(tmp_path, interval_s, cases)


def test_no_page_starts_long_after_the_repair_or_for_a_failover(tmp_path):
    cases = [(outage(START_S, 7, 30, rate=50), [expect(f"max_over_time({PAGES}[1h])", START_S + 600)])]
    for duration_s, share in itertools.product((20, 45, 150, 280), (0.3, 1.0)):
        after_s = START_S + duration_s + 90
        late_pages = expect(f"max_over_time({PAGES}[480s])", after_s + 480)
        cases.append((outage(START_S, duration_s, 30, share), [late_pages]))
    evaluate(tmp_path, 30, cases)


def constants(values):
    return [series(name, lambda _, value=value: value, 30) for name, value in values.items()]


def lost_cluster(*, is_etcd_reachable=True):
    """eu is lost with the only endpoints of shop/web. The scrape labels each target with its own cluster."""
    values = {}
    for site in ("us", "ap"):
        target = f'instance="manager-{site}",cluster="{site}"'
        incident = 'kind="cluster-lost",severity="critical",gtm_cluster="eu"'
        endpoints = f'instance="gateway-{site}",gtm_service="shop/web",gtm_reach="egress"'
        values |= {
            f"gtm_follower_connected{{{target}}}": int(is_etcd_reachable),
            f'gtm_cluster_out{{{target},exported_cluster="eu",side="public"}}': 1,
            f'gtm_cluster_out{{{target},exported_cluster="eu",side="ingress"}}': 1,
            f'gtm_incident_info{{{target},{incident},gtm_service="shop/web"}}': 1,
            f'gtm_service_fails_open{{{target},service="shop/web"}}': 1,
            f"envoy_cluster_membership_healthy{{{endpoints}}}": 0,
        }
    return [*constants(values), *outage(0, END_S, 30)]


def test_a_lost_cluster_and_a_lost_quorum_each_give_one_page(tmp_path):
    without_quorum = {f'gtm_store_reachable{{instance="agent-{number}"}}': 0 for number in range(3)}
    for name in ("manager-1", "manager-2", "dns-1", "dns-2"):
        without_quorum |= {
            f'gtm_follower_connected{{instance="{name}"}}': 0,
            f'gtm_dns_local_answer_services{{instance="{name}"}}': 1,
            f'gtm_incident_info{{instance="{name}",kind="etcd-unreachable",severity="critical"}}': 1,
        }
    pages = f"count by (alertname, cluster) (max_over_time({PAGES}[1h]))"
    cases = [
        (lost_cluster(), [expect(pages, 600, '{alertname="GtmClusterOut",cluster="eu"}')]),
        (constants(without_quorum), [expect(pages, 600, '{alertname="GtmStoreUnreachable"}')]),
    ]
    evaluate(tmp_path, 30, cases)


def test_a_lost_cluster_hides_no_other_outage(tmp_path):
    own_incident = 'gtm_incident_info{kind="service-down",severity="critical",gtm_service="shop/web"}'
    fails_open = f'count({PAGES} and on (alertname) ALERTS{{alertname="GtmServiceFailsOpen"}})'
    fails = f'count({PAGES} and on (alertname) ALERTS{{alertname="GtmServiceFails"}})'
    cases = [
        ([*lost_cluster(), *constants({own_incident: 1})], [expect(fails_open, 600, "{}")]),
        (lost_cluster(is_etcd_reachable=False), [expect(fails, 600, "{}")]),
    ]
    evaluate(tmp_path, 30, cases)


def incident(kind, service, cluster="", instance="manager-us"):
    labels = f'kind="{kind}",severity="critical",gtm_service="{service}",gtm_cluster="{cluster}"'
    return {f'gtm_incident_info{{instance="{instance}",{labels}}}': 1}


def expect_pages(by, *labels, at_s=600):
    return [expect(f"count by ({by}) (max_over_time({PAGES}[1h]))", at_s, *labels)]


def test_the_rules_name_only_real_incident_kinds():
    selectors = re.findall(r'\bkind[=!~]+["\']([^"\']+)', RULES.read_text())
    documented = (ROOT / "docs" / "operations" / "incidents.md").read_text()
    assert [kind for each in selectors for kind in each.split("|") if f"`{kind}`" not in documented] == []


def test_incidents_of_failing_requests_page_first(tmp_path):
    kinds = incident("name-removed", "shop/web") | incident("link-down", "shop/api", "us")
    inputs = constants(kinds | incident("two-primaries", "shop/db"))
    evaluate(
        tmp_path, 30, [(inputs, expect_pages("kind", '{kind="name-removed"}', '{kind="link-down"}', at_s=30))]
    )


def test_errors_without_an_upstream_cluster_page_and_count_once(tmp_path):
    def errors(host, destination, status):
        labels = f'gtm_host="{host}",gtm_destination="{destination}",gtm_status="{status}"'
        return series(f"envoy_gtm_attempts_errors_by_host{{{labels}}}", lambda at: at, 30)

    inputs = [
        errors("shop/web|8080", "-", 503),
        errors("shop/api", "shop/api|egress", 503),  # The cluster's own counter has these.
        errors("shop/cart", "-", 403),
        errors("-", "-", 503),
    ]
    evaluate(tmp_path, 30, [(inputs, expect_pages("gtm_service", '{gtm_service="shop/web"}'))])


def test_a_deleted_public_service_pages_once(tmp_path):
    values = incident("service-missing", "shop/web") | incident("name-removed", "shop/web")
    values |= incident("name-removed", "", instance="restarted") | incident("name-removed", "shop/api")
    pages = expect_pages("service", '{service="shop/web"}', '{service="shop/api"}')
    evaluate(tmp_path, 30, [(constants(values), pages)])


def test_a_lost_cluster_covers_only_its_own_gateways_and_active_services(tmp_path):
    values = incident("active-down", "shop/db", "eu") | incident("active-down", "shop/queue", "us")
    for site in ("eu", "us"):
        values[f'gtm_build_info{{instance="{site}",role="agent",name="{site}"}}'] = 1
    for site, gateway, side in [
        ("eu", "dead", "egress"),
        ("eu", "dead", "ingress"),
        ("eu", "alive", "egress"),
        ("us", "other", "ingress"),
    ]:
        values[f'gtm_gateway_self_probe{{instance="{site}",gateway="{gateway}",side="{side}"}}'] = 0
    pages = ('{cluster="eu"}', '{service="shop/queue"}', '{gateway="alive"}', '{gateway="other"}')
    inputs = [*lost_cluster(), *constants(values)]
    evaluate(tmp_path, 30, [(inputs, expect_pages("cluster, service, gateway", *pages))])


def test_a_deliberate_shutdown_pages_nobody_and_hides_no_other_outage(tmp_path):
    def case(*labels, service="shop/web", is_connected=1, outage_s=600, role="manager"):
        name = f'gtm_service_shut_down{{instance="manager",gtm_service="{service}"}}'
        inputs = [
            series(
                name, lambda at: {START_S + 600: "stale"}.get(at, 1 if 0 < at - START_S < 600 else "_"), 30
            ),
            *constants({'gtm_follower_connected{instance="manager"}': is_connected}),
            *constants({f'gtm_build_info{{instance="manager",role="{role}"}}': 1}),
            *outage(START_S, outage_s, 30),
        ]
        return inputs, expect_pages("alertname", *labels, at_s=END_S - 30)

    page = '{alertname="GtmServiceFails"}'
    cases = [
        case(),
        case(page, service="shop/api"),
        case(page, outage_s=1200),
        case(page, role="dns"),
        case(page, '{alertname="GtmStoreUnreachable"}', is_connected=0),
    ]
    evaluate(tmp_path, 30, cases)


@pytest.mark.parametrize("named", ["shop/web", ""], ids=["named", "beyond the limit"])
def test_sites_that_fail_only_min_validity_page_nobody(tmp_path, named):
    labels = f'kind="min-validity-failing",severity="warning",gtm_service="{named}"'
    values = {f"gtm_incident_info{{{labels}}}": 1, **incident("service-down", "shop/api")}
    values |= {f'gtm_service_fails_open{{service="shop/{name}"}}': 1 for name in ("web", "api")}
    pages = expect_pages("alertname, service", '{alertname="GtmServiceFailsOpen",service="shop/api"}')
    evaluate(tmp_path, 30, [(constants(values), pages)])


def test_the_managers_decide_whether_a_removed_name_pages(tmp_path):
    def case(*labels, severities):
        values = incident("name-removed", "shop/web", instance="dns")
        for instance, severity in enumerate(severities):
            subject = f'kind="name-removed",severity="{severity}",gtm_service="shop/web"'
            values |= {
                f'gtm_incident_info{{instance="{instance}",{subject}}}': 1,
                f'gtm_build_info{{instance="{instance}",role="manager"}}': 1,
                f'gtm_follower_connected{{instance="{instance}"}}': 1,
            }
        return constants(values), expect_pages("service", *labels)

    page = '{service="shop/web"}'
    cases = [
        case(severities=["warning"]),
        case(page, severities=[]),
        case(page, severities=["warning", "critical"]),
    ]
    evaluate(tmp_path, 30, cases)
