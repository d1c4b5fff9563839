# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154,SC2034
# The stages of stages.sh that test injected pods. Each one needs `inject`, and is independent of the others.

service_url=http://web.shop.svc.cluster.local/

wait_for_rollout() { shop 0 rollout status "deployment/$1" --timeout "${GTM_WAIT_SECONDS:-600}s"; }

# create_workload NAME: creates one workload of sidecar_workloads.yaml in eu, in place of an earlier one.
create_workload() {
    delete_workload "$1"
    shop 0 create configmap caller --from-file "$here/caller.py" --dry-run=client -o yaml | shop 0 apply -f -
    sed "s|IMAGE|$image:$(image_tag)|" "$root/tests/kind/sidecar_workloads.yaml" | shop 0 apply --selector "app=$1" -f -
}

delete_workload() { shop 0 delete deployments,jobs,pods --selector "app=$1" --cascade=foreground; }

require_sidecar() { prints '^pod/' shop 0 get pods --selector "app=$1,gtm.internal/injected" -o name; }

# http_status WORKLOAD URL: prints the status of one GET from that workload in eu.
http_status() {
    shop 0 exec "$1" -- python -c 'import sys, http.client
connection = http.client.HTTPConnection(sys.argv[1].split("/")[2], timeout=10)
connection.request("GET", "/")
print(connection.getresponse().status)' "$2"
}

stop_local_backends() {
    shop 0 scale deployment/web --replicas 0
    wait_for "the backends to stop" prints 'No resources found' shop 0 get pods --selector app=web
}

# Installs or upgrades the fleet with injection, and labels the demo's namespace.
stage_inject() {
    GTM_INJECT=true apply_fleet "${!sites[@]}"
    deploy_application
    inject_application
    publish_application
}

# Does the same in the clusters of `two-sites-clusters`.
stage_two_sites_inject() {
    local sites=(eu us)
    stage_inject
}

stage_sidecar_failover() {
    require_sidecar caller
    wait_for_local_traffic 0
    start_calls 0
    stop_local_backends
    wait_for "other clusters to serve eu's callers" prints "$(served_by 'us|ap')" call 0 5
    shop 0 scale deployment/web --replicas 1
    wait_for_local_traffic 0
    stop_calls 0
    prints '"failed": 0, "eu": [0-9]+, "(us|ap)"' cat "$work/calls-0"
}

# A NetworkPolicy that admits only the namespace's pods breaks no call, and gtm reports it.
check_network_policy() {
    shop 0 apply -f "$root/tests/kind/sidecar_network_policy.yaml"
    wait_for "gtm doctor to print the policies" prints 'kind: NetworkPolicy' fleet 0 doctor
    wait_for "the Service's event" prints 'blocks the gateways' shop 0 describe service web
    prints '^200$' http_status deployment/caller "$service_url"
    shop 0 delete networkpolicy web
    wait_for_local_traffic 0
}

stage_sidecar_policy() {
    local pod_url
    create_workload orders
    shop 0 wait pod/orders --for condition=Ready --timeout "${GTM_WAIT_SECONDS:-600}s"
    pod_url=http://$(shop 0 get pods --selector app=web -o 'jsonpath={.items[0].status.podIP}'):8080/
    prints '^200$' http_status deployment/caller "$pod_url"
    check_network_policy
    fleet 0 apply -f "$root/tests/kind/sidecar_policy.yaml" --reason test
    wait_for "the policy to reject the caller" prints '^403$' http_status deployment/caller "$service_url"
    wait_for "the policy to reject it at the pod's IP" prints '^403$' http_status deployment/caller "$pod_url"
    prints '^200$' http_status pod/orders "$service_url"
    # The policy also holds in other clusters, and a new backend passes its readiness probe under it.
    stop_local_backends
    prints '^200$' http_status pod/orders "$service_url"
    prints '^403$' http_status deployment/caller "$service_url"
    shop 0 scale deployment/web --replicas 1
    wait_for_rollout web
    fleet 0 delete AuthorizationPolicy shop/web --force --reason test
    delete_workload orders
    wait_for_local_traffic 0
}

stage_sidecar_job() {
    create_workload report
    shop 0 wait job/report --for condition=Complete --timeout "${GTM_WAIT_SECONDS:-600}s"
    require_sidecar report
    prints "$(served_by 'eu|us|ap')" shop 0 logs job/report --container caller
    delete_workload report
}

# require_clean_exit COMMAND…: follows the pod of `load` until the command has stopped it, and checks its counts.
require_clean_exit() {
    wait_for_rollout load
    require_sidecar load
    : >"$work/load.log"
    shop 0 logs deployment/load --container caller --follow >>"$work/load.log" &
    background_pid=$!
    wait_for "the load to start" prints started cat "$work/load.log"
    "$@"
    wait_for "the load's counts" prints '"failed"' cat "$work/load.log"
    wait "$background_pid"
    background_pid=""
    prints "$(served_by 'eu|us|ap')" cat "$work/load.log"
}

restart_server_and_caller() {
    local old_pods
    mapfile -t old_pods < <(shop 0 get pods --selector 'app in (web, load)' -o name)
    shop 0 rollout restart deployment/web deployment/load
    shop 0 wait "${old_pods[@]}" --for delete --timeout "${GTM_WAIT_SECONDS:-600}s"
    wait_for_rollout web
    require_sidecar web
}

stage_sidecar_restart() {
    create_workload load
    require_clean_exit restart_server_and_caller
    require_clean_exit delete_workload load
}

# Without the agent, a pod from `gtm inject` says why it waits. Other pods that need a sidecar are rejected.
stage_sidecar_outage() {
    local options=(--image "$image:$(image_tag)" --labels app=outage --command -- sleep 3600)
    delete_workload outage
    on 0 scale statefulset/edge-agent --replicas 0
    wait_for "the agents to stop" prints '^$' on 0 get pods edge-agent-{0,1} --ignore-not-found -o name
    shop 0 run opted-out --image "$image:$(image_tag)" --labels app=outage,gtm.internal/inject=disabled --command -- sleep 3600
    shop 0 create deployment outage --image "$image:$(image_tag)" -- sleep 3600
    wait_for "the webhook to reject the pod" prints 'failed calling webhook' shop 0 describe replicasets --selector app=outage
    shop 0 run waiting --dry-run=client -o yaml "${options[@]}" |
        KUBECONFIG=${configs[0]} gtm inject -f - | shop 0 create -f -
    wait_for "the reason in the pod's events" prints 'Startup probe failed: The sidecar is waiting' shop 0 describe pod waiting
    on 0 scale statefulset/edge-agent --replicas 2
    shop 0 wait pod/waiting pod/opted-out --for condition=Ready --timeout "${GTM_WAIT_SECONDS:-600}s"
    wait_for "the Deployment's pod to get its sidecar" prints '^pod/outage-' \
        shop 0 get pods --selector app=outage,gtm.internal/injected -o name
    delete_workload outage
}
