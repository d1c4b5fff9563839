# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154
# The demo's last step, which moves an application to its standby with a RecoveryPlan. Sourcing this file changes no cluster.

billing() { on "$1" --namespace demo-billing "${@:2}"; }

call_billing() { curl -fsS --noproxy '*' --max-time 10 -H 'Host: billing.shop.gtm.test' "http://$(address 1 edge-gateway)/"; }

install_billing() {
    local index hooks=$here/../deploy/hooks
    for index in 0 1; do
        on "$index" delete namespace demo-billing --ignore-not-found --wait=false
        wait_for "${sites[index]} to have no namespace demo-billing" prints NotFound on "$index" get namespace demo-billing
    done
    has_billing=true
    wait_for "the managers to accept the plan" fleet 1 apply -f "$here/recovery.yaml" --reason demo
    for index in 0 1; do
        # The caller, which follows the ServiceExport, is not needed.
        sed "s|CLUSTER|${sites[index]}|; s|IMAGE|$image:$(image_tag)|; s/: shop/: demo-billing/; s/replicas: 1/replicas: $((1 - index))/
            /kind: ServiceExport/{n;s/: shop/: demo-billing/;q;}" "$here/application.yaml" | billing "$index" apply -f -
        billing "$index" create rolebinding gtm-hooks --clusterrole gtm-hook-runner --serviceaccount gtm:edge-agent
        billing "$index" create configmap gtm-hooks --from-file "$hooks/scripts"
        sed "s|image: .*|image: $image:$(image_tag)|; s/api, front/web/; s/api=2, front=2/web=1/" "$hooks/scale-up.yaml" |
            billing "$index" apply -f -
    done >/dev/null
}

remove_billing() {
    local index
    ${has_billing:-false} || return 0
    has_billing=false
    (fleet 1 recovery abort demo-billing/billing --reason demo --yes) 2>/dev/null || true
    (fleet 1 undrain eu --service demo-billing/web --force --reason demo) || true
    (fleet 1 delete RecoveryPlan demo-billing/billing --force --reason demo) || true
    (fleet 1 delete GlobalService demo-billing/web --force --reason demo) || true
    for index in 0 1; do on "$index" delete namespace demo-billing --ignore-not-found --wait=false; done
} >/dev/null

is_billing_ready() { GTM_OUTPUT=json prints '"standby": ?"us"[^}]*"state": ?"ready"' print_recovery_status; }
print_recovery_status() { fleet 1 recovery status | tr -d '\n'; }

recover_billing() {
    say "Installing an application whose standby in us is scaled to zero"
    install_billing
    wait_for "eu to serve it" prints '"cluster": ?"eu"' call_billing
    wait_for "its recovery plan to be ready" is_billing_ready
    fleet 1 recovery status || true
    say "Recovering it in us with one command"
    fleet 1 recovery run demo-billing/billing --to us --reason demo --yes
    wait_for "us to serve it" prints '"cluster": ?"us"' call_billing
    fleet 1 recovery status || true
}
