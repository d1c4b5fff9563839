# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154,SC2034
# An upgrade and two disasters in a fleet that rendered files installed. The operators have only kubeconfigs, and a loop
# reapplies the files as a GitOps controller does.
# `gitops` runs all stages, in the empty clusters of `two-sites-clusters`.

gitops_work=$work/gitops
# The fleet starts on this commit, which is the previous release by default.
gitops_old_commit=${GTM_GITOPS_FROM:-$previous_commit} gitops_old_tag=before-upgrade
sync_pids=()

sync_site() { on "$1" apply --server-side --force-conflicts --validate=false -f "$gitops_work/${sites[$1]}.yaml"; }

# Keeps reapplying both sites' objects until the script ends. Each success adds a line to syncs-INDEX.
start_syncing() {
    local index
    [ ${#sync_pids[@]} = 0 ] || return 0
    for index in 0 1; do
        touch "$gitops_work/syncs-$index"
        while kill -0 $$; do
            if sync_site "$index" >/dev/null; then date >>"$gitops_work/syncs-$index"; fi
            sleep 2
        done >"$gitops_work/sync-$index.log" 2>&1 &
        sync_pids+=($!)
    done
}

stop_syncing() {
    [ ${#sync_pids[@]} = 0 ] || kill "${sync_pids[@]}" 2>/dev/null || true
    sync_pids=()
}

# while_syncing INDEX COMMAND…: requires that the site was synced during the command.
while_syncing() {
    local before
    start_syncing
    before=$(wc -l <"$gitops_work/syncs-$1")
    "${@:2}"
    [ "$(wc -l <"$gitops_work/syncs-$1")" -gt "$before" ] || fail "no sync succeeded: see $gitops_work/sync-$1.log"
}

# as_operator COMMAND…: runs a command in the home directory of `new_operator`.
as_operator() (
    cd "$gitops_work/operator" || exit
    unset XDG_STATE_HOME XDG_CONFIG_HOME XDG_CACHE_HOME KUBECONFIG
    HOME=$PWD "$@"
)

# copy_kubeconfig INDEX FILE CONTEXT
copy_kubeconfig() {
    install -D -m 600 "${configs[$1]}" "$2"
    kubectl --kubeconfig "$2" config rename-context "kind-gtm-${sites[$1]}" "$3"
}

# new_operator INDEX: finds the fleet from a home directory that has only this site's kubeconfig.
new_operator() {
    rm -rf "$gitops_work/operator"
    copy_kubeconfig "$1" "$gitops_work/operator/.kube/config" survivor
    as_operator gtm fleet use --context survivor
}

take_over_as_new_operator() {
    new_operator "$1"
    while_syncing "$1" as_operator gtm takeover "${sites[$1]}" --yes
    GTM_WAIT_SECONDS=60 require_served_by "$1" "$1"
    as_operator apply_failover_service "$RANDOM"
}

# writes_reach_eu INDEX: writes through that site's gateways on new connections, and counts the writes at the primary.
writes_reach_eu() {
    local key=writes-$RANDOM-$RANDOM
    shop "$1" exec deployment/db -- timeout 60 sh -c "seq 20 | xargs -I{} redis-cli -h gtm-db incr $key" &&
        prints '^20$' shop 0 exec deployment/db -- redis-cli get "$key"
}

stage_gitops() {
    run_stages gitops-{render,install,upgrade,lose-eu,takeover-us,rejoin,failback,database,lose-us,restart,takeover-eu,restart}
    stop_syncing
    return_site 1
}

# print_gitops_fleet_file [FIELD]: prints a fleet with two gateways at each site, and one more field for them.
print_gitops_fleet_file() {
    print_fleet_file "$(print_kind_values | sed "/^    gateway:/{n;s/.*/      replicas: 2\n      ${1:-}/}")" 0 1
}

# Turns the rendered charts and values into the objects that sync_site applies.
template_releases() {
    local index release version rendered=$gitops_work/rendered
    version=$(on 0 get nodes -o 'jsonpath={.items[0].status.nodeInfo.kubeletVersion}')
    for index in 0 1; do
        for release in gtm:gtm-manager edge:gtm-cluster-agent; do
            helm template "${release%:*}" "$rendered/charts/${release#*:}" --namespace gtm --kube-version "$version" \
                --values "$rendered/clusters/${sites[index]}/${release%:*}-values.yaml"
        done >"$gitops_work/${sites[index]}.yaml"
    done
}

# sync_commit INDEX: also applies the namespace and the CRDs, and recreates the hook as Argo CD does.
sync_commit() {
    local rendered=$gitops_work/rendered
    on "$1" apply --server-side --force-conflicts -f "$rendered/clusters/${sites[$1]}/manifests.yaml"
    on "$1" apply --server-side --force-conflicts --filename="$rendered"/charts/gtm-{manager,cluster-agent}/crds
    on "$1" delete job gtm-bootstrap --ignore-not-found
    sync_site "$1"
}

wait_for_rollouts() {
    on "$1" --request-timeout 0 rollout status --timeout 10m \
        statefulset/{gtm-etcd,gtm-manager,gtm-dns,edge-agent} deployment/{edge-gateway,gtm-etcd-tools}
}

# Renders with the old release. Leaves no Helm release, and none of the kubeconfig files that the installer has recorded.
stage_gitops_render() {
    local index sites=(eu us) installer=$gitops_work/installer old=$gitops_work/old
    rm -rf "$old" && mkdir -p "$old"
    git -C "$root" archive "$gitops_old_commit" | tar -x -C "$old"
    cp "$root"/deploy/docker/*.Dockerfile "$old/deploy/docker/" # Today's recipe shares the cached dependencies.
    build_images "$old" "$gitops_old_tag"
    load_images "$gitops_old_tag"
    for index in 0 1; do
        wait_for "the namespace's deletion to end" prints 'NotFound|Active' on "$index" get namespace gtm
        copy_kubeconfig "$index" "$installer/${sites[index]}.kubeconfig" "installer-$index"
    done
    GTM_TAG=$gitops_old_tag print_gitops_fleet_file | sed "s|kubeconfig: '$work/|kubeconfig: '$installer/|" >"$installer/fleet.yaml"
    if ! on 1 get statefulset gtm-etcd >/dev/null 2>&1; then
        assign_addresses 0 1 &
        PYTHONPATH=$old XDG_STATE_HOME=$installer gtm fleet apply -f "$installer/fleet.yaml" --stop-after identities
        wait $!
    fi
    PYTHONPATH=$old gtm fleet apply -f "$installer/fleet.yaml" --render "$gitops_work/rendered"
    template_releases
    rm -r "$installer"
    for index in 0 1; do on "$index" delete secrets --selector owner=helm; done
}

stage_gitops_install() {
    local index sites=(eu us)
    need dig "install bind9-dnsutils"
    for index in 0 1; do sync_commit "$index"; done
    wait_for "etcd's users" prints '^1$' on 0 get job gtm-bootstrap -o 'jsonpath={.status.succeeded}'
    new_operator 0
    wait_for "the managers to accept the fleet's resources" \
        as_operator gtm apply -f "$gitops_work/rendered/resources.yaml" --reason install
    wait_for "the managers to accept the service" as_operator apply_failover_service first
    deploy_application
    for index in 0 1; do
        wait_for_rollouts "$index"
        shop "$index" rollout status deployment/web --timeout 10m
        require_served_by "$index" 0
    done
}

# One commit upgrades a site's managers, agents and gateways together, while requests flow. Nothing pauses the gateways.
stage_gitops_upgrade() {
    local index old_gateways waits sites=(eu us)
    print_gitops_fleet_file "concurrency: 2" >"$gitops_work/fleet.yaml"
    gtm fleet apply -f "$gitops_work/fleet.yaml" --render "$gitops_work/rendered"
    template_releases
    for index in 0 1; do
        wait_for "the caller in ${sites[index]} to be served" prints "$(served_by 'eu|us')" call "$index" 5
    done
    start_load 0 1
    for index in 0 1; do
        old_gateways=$(on "$index" get pods -o name | grep ^pod/edge-gateway-)
        [ "$(wc -l <<<"$old_gateways")" = 2 ] || fail "${sites[index]} does not have two gateways: $old_gateways"
        sync_commit "$index"
        wait_for_rollouts "$index"
        # shellcheck disable=SC2086
        wait_for "the old gateways to end" prints '^$' on "$index" get --ignore-not-found -o name $old_gateways
        waits=$(on "$index" logs --selector app.kubernetes.io/component=gateway --container wait-for-agent)
        echo "$waits"
        [ "$(grep -Ec 'is up to date|already serves' <<<"$waits")" = 2 ] || fail "a gateway started before the new agent served"
    done
    require_no_failed_request
    for index in 0 1; do require_served_by "$index" 0; done
}

# lose_quorum LOST-INDEX SURVIVOR-INDEX
lose_quorum() {
    start_syncing
    lose_site "$1"
    new_operator "$2"
    wait_for "gtm status to suggest the takeover" prints "gtm takeover ${sites[$2]}" as_operator gtm status
}

stage_gitops_lose_eu() {
    lose_quorum 0 1
    answers_only "$(node_address 1)" "$(node_address 0)" || fail "DNS left eu without a takeover"
}

stage_gitops_takeover_us() { take_over_as_new_operator 1; }

stage_gitops_rejoin() {
    local index
    return_site 0
    new_operator 1
    copy_kubeconfig 0 "$gitops_work/operator/eu.kubeconfig" returned
    as_operator gtm fleet use --context returned --kubeconfig "$gitops_work/operator/eu.kubeconfig"
    while_syncing 0 as_operator gtm rejoin eu --yes
    for index in 0 1; do require_served_by "$index" 1; done
}

stage_gitops_failback() {
    local index
    answers_only "$(node_address 1)" "$(node_address 0)" || as_operator gtm override clear eu --cluster-wide
    for index in 0 1; do require_served_by "$index" 0; done
}

# Adds a `manual` single-active database whose primary is in eu.
stage_gitops_database() {
    local index
    docker build --quiet --tag gtm-bookstore:1 "$here/bookstore"
    sed 's/namespace: bookstore/namespace: shop/' "$here/bookstore/database.yaml" >"$gitops_work/database.yaml"
    as_operator gtm apply -f "$gitops_work/database.yaml" --reason database
    for index in 0 1; do
        kind load docker-image --name "gtm-${sites[index]}" gtm-bookstore:1
        shop "$index" apply -f "$root/tests/kind/database.yaml"
        shop "$index" rollout status deployment/db --timeout 10m
    done
    writes_reach_eu 0 >/dev/null 2>&1 ||
        wait_for "eu to become the primary" as_operator gtm switchover shop/db --to eu --yes
    for index in 0 1; do wait_for "the writes of ${sites[index]}" writes_reach_eu "$index"; done
}

stage_gitops_lose_us() {
    lose_quorum 1 0
    writes_reach_eu 0 || fail "the loss of the standby site closed the database"
}

# Replaces the primary's agents and gateways while the standby site is down. It runs no gtm command.
stage_gitops_restart() {
    local old_gateways
    start_syncing
    old_gateways=$(on 0 get pods -o name | grep ^pod/edge-gateway-)
    on 0 rollout restart statefulset/edge-agent deployment/edge-gateway
    on 0 --request-timeout 0 rollout status statefulset/edge-agent deployment/edge-gateway --timeout 10m
    writes_reach_eu 0 || fail "the new gateways are ready, but reject writes"
    # shellcheck disable=SC2086
    wait_for "the old gateways to end" prints '^$' on 0 get --ignore-not-found -o name $old_gateways
    writes_reach_eu 0 || fail "the database closed when the old gateways ended"
}

stage_gitops_takeover_eu() {
    take_over_as_new_operator 0
    writes_reach_eu 0 || fail "the takeover closed the database"
}
