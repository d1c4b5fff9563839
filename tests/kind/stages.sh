#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Tests the installer on real kind clusters: stages.sh STAGE… Each stage is a function below, and starts from the clusters
# that the previous stage left. run.sh lists the stages in order.
# shellcheck source-path=SCRIPTDIR/../../multicluster-kind
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/gtm/kind
export GTM_WORK=$cache/fleet XDG_STATE_HOME=$cache/state PATH=$root/.venv/bin:$cache/kubernetes/bin:$PATH
# A separate TMPDIR hides a running lab, which commands would prefer to the fleet.
export TMPDIR=$cache/tmp
mkdir -p "$TMPDIR"
unset GTM_API GTM_IDENTITY
# The upgrades start from the previous release.
previous_commit=8e2a4f0ca previous_tag=0.9.0.dev0
# Only `inject` and `bookstore-fleet` add sidecars, so that the other stages test a fleet without them.
export GTM_INJECT=false
# The nodes from images.sh reach no registry. They have a recent CoreDNS under kubeadm's image name.
if [ -x "$cache/context/bin/kubeadm" ]; then
    GTM_COREDNS_IMAGE=$(kubeadm config images list --kubernetes-version "$(kubeadm version -o short)" | grep /coredns:)
    export GTM_COREDNS_IMAGE
fi
# shellcheck source=../../multicluster-kind/kind.sh
. "$root/multicluster-kind/kind.sh"
# shellcheck source=../../tests/kind/sidecar_stages.sh
. "$root/tests/kind/sidecar_stages.sh"
# shellcheck source=../../tests/kind/tcp_identity_stages.sh
. "$root/tests/kind/tcp_identity_stages.sh"
# shellcheck source=../../tests/kind/existing_etcd.sh
. "$root/tests/kind/existing_etcd.sh"
# shellcheck source=../../tests/kind/conformance_stages.sh
. "$root/tests/kind/conformance_stages.sh"
# shellcheck source=../../tests/kind/two_site_stages.sh
. "$root/tests/kind/two_site_stages.sh"
# shellcheck source=../../tests/kind/release_stages.sh
. "$root/tests/kind/release_stages.sh"
# shellcheck source=../../tests/kind/tie_breaker_stages.sh
. "$root/tests/kind/tie_breaker_stages.sh"
# shellcheck source=../../tests/kind/gitops_stages.sh
. "$root/tests/kind/gitops_stages.sh"
# shellcheck source=../../tests/kind/cloudnative_pg_stages.sh
. "$root/tests/kind/cloudnative_pg_stages.sh"
# shellcheck source=../../tests/kind/recovery_stages.sh
. "$root/tests/kind/recovery_stages.sh"
# shellcheck source=../../tests/kind/own_ingress_stages.sh
. "$root/tests/kind/own_ingress_stages.sh"

eu_nodes="docker ps --quiet --all --filter name=^gtm-eu-"
background_pid="" is_paused=false diagnose=true

clean_up() {
    local status=$?
    if $is_paused; then $eu_nodes | xargs docker unpause; fi
    [ -z "$background_pid" ] || kill "$background_pid" 2>/dev/null || true
    stop_all_calls
    stop_syncing
    [ "$status" = 0 ] || "$diagnose" || true
}
trap clean_up EXIT

# start_load INDEX…: starts callers in these clusters, and an external client that follows DNS.
start_load() {
    local index name_servers=()
    for index in "${!sites[@]}"; do name_servers+=("$(address "$index" gtm-dns)"); done
    python "$root/tests/kind/dns_client.py" "${name_servers[@]}" >"$work/calls-external" &
    background_pid=$!
    for index in "$@"; do start_calls "$index"; done
}

require_no_failed_request() {
    local index failed=false indexes=("${!callers[@]}")
    kill "$background_pid" && wait "$background_pid"
    background_pid=""
    for index in "${indexes[@]}"; do stop_calls "$index"; done
    for index in "${indexes[@]}" external; do
        printf 'caller %s: ' "$index"
        prints "$(served_by 'eu|us|ap')" cat "$work/calls-$index" || failed=true
    done
    if $failed; then fail "requests failed"; fi
}

# Runs a command under load. The last cluster has no backends meanwhile, so that its callers' requests cross clusters.
with_east_west_load() {
    local others last=$((${#sites[@]} - 1))
    others=${sites[*]:0:last}
    shop "$last" scale deployment/web --replicas 0
    wait_for "other clusters to serve ${sites[last]}'s callers" prints "$(served_by "${others// /|}")" call "$last" 20
    start_load "${!sites[@]}"
    "$@"
    require_no_failed_request
    shop "$last" scale deployment/web --replicas 1
    wait_for_local_traffic "$last"
}

# only_left INDEX PATTERN: succeeds if all of gtm's remaining objects match the pattern, and prints the others.
only_left() {
    local objects kinds=all,configmaps,secrets,pvc,serviceaccounts,roles,rolebindings,networkpolicies,pdb,leases
    local built_in='configmap/kube-root-ca.crt|serviceaccount/default'
    objects=$(on "$1" get "$kinds" -o name &&
        shop "$1" get clusterroles,clusterrolebindings,services,endpointslices -o name | sed -n /gtm/p) || return
    ! grep -Ev "^($built_in|$2)?$" <<<"$objects"
}

stage_up() { "$here/up.sh"; }

# The two halves of up.sh, for repeating only one of them.
stage_clusters() {
    build_images "$root" "$(image_tag)"
    create_clusters
    load_images "$(image_tag)"
}

stage_install() {
    apply_fleet 0 1 2
    deploy_application
    publish_application
}

stage_demo() {
    "$here/demo.sh" --kubeconfig "${configs[@]}" \
        --lose "$eu_nodes | xargs docker pause" --return "$eu_nodes | xargs docker unpause"
}

# The demo's last step alone. It also runs on two clusters.
stage_demo_recovery() (
    # shellcheck source=../../multicluster-kind/recovery.sh
    . "$here/recovery.sh"
    trap remove_billing EXIT
    recover_billing
)

# Installs a fleet with sidecar injection in the clusters of `two-sites-clusters`.
stage_bookstore_fleet() { GTM_INJECT=true apply_fleet 0 1; }

# Needs `inject` or `bookstore-fleet`.
stage_bookstore() {
    "$here/bookstore.sh"
    "$here/bookstore.sh" remove
}

# Commands find the fleet without flags or variables, also while its first cluster is down.
stage_commands() {
    local link request
    prints FRESH gtm status
    prints '^shop/web$' env _GTM_COMPLETE=complete_bash COMP_WORDS="gtm explain s" COMP_CWORD=2 gtm
    gtm dashboard >"$work/dashboard" &
    background_pid=$!
    wait_for "the dashboard's link" grep token= "$work/dashboard"
    link=$(grep -o 'http://.*' "$work/dashboard")
    request=(curl -fsS --noproxy '*' --max-time 180 -H "Authorization: Bearer ${link#*=}" "${link%#*}api/v1/clusters")
    "${request[@]}" >/dev/null
    is_paused=true
    $eu_nodes | xargs docker pause
    prints FRESH gtm status
    "${request[@]}" >/dev/null
    clean_up
    background_pid="" is_paused=false
    wait_for "eu to return" gtm status
}

stage_rejoin() {
    wait_for_local_traffic 0 1 2
    start_load 0 1
    apply_fleet 0 1
    wait_for "ap to be empty" only_left 2 nothing
    fleet 0 clusters | tee "$work/remaining"
    if grep -q '^ap' "$work/remaining"; then fail "ap is still in the fleet"; fi
    apply_fleet 0 1 2
    wait_for_local_traffic 2
    require_no_failed_request
}

stage_rotate_ca() {
    local old_bundle
    export_operator_identity
    old_bundle=$(<"$work/operator/bundle.pem")
    with_east_west_load gtm fleet rotate-ca -f "$work/clusters.yaml" --yes
    export_operator_identity
    [[ $(<"$work/operator/bundle.pem") != *"$old_bundle"* ]] || fail "the old root is still trusted"
    prints FRESH gtm status
}

stage_names() {
    local host
    for host in web.shop.global web.shop.svc.clusterset.local; do
        wait_for "a response from $host" prints '^200$' http_status deployment/caller "http://$host/"
    done
}

print_injected_pods() {
    shop 0 get pods --selector gtm.internal/injected \
        -o 'jsonpath={.items[*].metadata.uid} {.items[*].status.initContainerStatuses[*].restartCount}'
}

# Needs `inject`. After the rotation, the same sidecars must connect to an agent with a certificate from the new root.
stage_sidecar_rotate_ca() {
    local pods
    pods=$(print_injected_pods)
    start_calls 0
    gtm fleet rotate-ca -f "$work/clusters.yaml" --yes
    export_operator_identity
    on 0 --request-timeout 0 delete pods edge-agent-{0,1}
    wait_for "the sidecars to connect again" \
        prints sidecar_certificate_issued on 0 logs --selector gtm.internal/speaks=true --tail=-1
    stop_calls 0
    prints "$(served_by 'eu|us|ap')" cat "$work/calls-0"
    [ "$(print_injected_pods)" = "$pods" ] || fail "injected pods were restarted"
}

stage_uninstall() {
    local index keys='secret/(gtm-(ca|root|[a-z]+-identity)|edge-(ca|control-ca|control|cluster|gateway|managed-sidecar-ca))'
    gtm fleet uninstall -f "$work/clusters.yaml" --yes
    for index in 0 1 2; do
        wait_for "only data and keys to be left in ${sites[index]}" \
            only_left "$index" "$keys|persistentvolumeclaim/data-gtm-etcd-0"
        on "$index" get pvc/data-gtm-etcd-0 secret/gtm-ca secret/edge-ca -o name
        [[ $(on "$index" --namespace kube-system get configmap coredns -o yaml) != *clusterset* ]] ||
            fail "the DNS of ${sites[index]} still forwards to gtm"
    done
}

stage_purge() {
    local index
    for index in "${!sites[@]}"; do
        shop "$index" delete namespace shop --ignore-not-found --wait=false
    done
    gtm fleet uninstall -f "$work/clusters.yaml" --yes --delete-data --delete-keys
    for index in "${!sites[@]}"; do
        wait_for "${sites[index]} to be empty" only_left "$index" nothing
        wait_for "the demo application to be deleted" prints NotFound on "$index" get namespace shop
    done
    find "$work" -mindepth 1 -maxdepth 1 -type d -exec rm -r {} +
}

# Needs empty clusters, and leaves them empty. It first removes the remains of a failed run.
stage_existing_etcd() {
    local index key foreign_keys GTM_WAIT_SECONDS=120
    if [ -f "$etcd_work/fleet.yaml" ]; then uninstall_with_existing_etcd; fi
    remove_existing_etcd
    start_existing_etcd
    foreign_keys=$(print_foreign_keys)

    assign_address 0 gtm-manager gtm-dns edge-gateway &
    apply_with_existing_etcd 0
    prints NotFound on 0 get statefulset gtm-etcd
    on 0 create job renew-now --from cronjob/gtm-renewal
    assign_address 1 edge-gateway &
    apply_with_existing_etcd 0 1
    wait_for "the renewal job" prints '^1$' on 0 get job renew-now -o 'jsonpath={.status.succeeded}'
    on 0 delete job renew-now
    for key in config/cluster/_/{eu,us} witnesses/{eu,us,eu-gtm-manager-0,eu-gtm-dns-0}/heartbeat; do
        wait_for "$key in the existing etcd" prints "^/gtm/v1/$key$" etcdctl_as root get --keys-only "/gtm/v1/$key"
    done

    uninstall_with_existing_etcd
    [ "$(print_foreign_keys)" = "$foreign_keys" ] || fail "the other application's keys have changed"
    prints '^/gtm/' etcdctl_as root get --keys-only /gtm/v1/config/cluster/_/eu || fail "gtm's data was deleted"
    remove_existing_etcd
    for index in 0 1; do
        wait_for "${sites[index]} to be empty" only_left "$index" nothing
        wait_for "the namespace's deletion to end" prints 'NotFound|Active' on "$index" get namespace gtm
    done
}

stage_down() {
    "$here/down.sh"
    [ -z "$(docker ps --quiet --all --filter name=^gtm-)" ]
}

run_stages() {
    local stage started
    for stage in "$@"; do
        started=$SECONDS diagnose=true
        case $stage in cnpg-* | recovery-*) diagnose=diagnose_shop ;; esac
        case $stage in recovery-*) start_reapplying ;; esac
        "stage_${stage//-/_}"
        case $stage in recovery-*) stop_syncing ;; esac
        say "Stage $stage passed in $((SECONDS - started)) s"
    done
}

for stage in "${@:-}"; do
    declare -F "stage_${stage//-/_}" >/dev/null ||
        fail "name one or more stages: $(compgen -A function stage_ | cut -c7- | tr '_\n' '- ')"
done
run_stages "$@"
