# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154,SC2034
# Tests that only one service account reaches a Redis. The primary in eu has no sidecar, and the standby in us has one.
# `tcp-identity` runs all of these stages. It needs `inject` or `two-sites-inject`, and uses only eu and us.
# A failed run leaves the namespace for inspection, and the next run removes it.

identity_files=$root/tests/kind/tcp_identity

payments() { on "$1" --namespace payments --request-timeout 0 "${@:2}"; }
payments_redis() { payments "$1" exec db -c main -- redis-cli "${@:2}"; }
payments_server_ip() { payments "$1" get pod db -o 'jsonpath={.status.podIP}'; }

# write_from INDEX POD HOST [STOP-FILE]
write_from() { payments "$1" exec -i "$2" -c main -- python - "${@:3}" <"$identity_files/client.py"; }

# wait_for_writes POD SITE
wait_for_writes() {
    local index
    for index in 0 1; do
        wait_for "$1 in ${sites[index]} to write to $2" prints "^$2$" write_from "$index" "$1" gtm-db
    done
}

count_connections() { payments_redis "$1" info stats | grep ^total_connections_received: | tr -dc 0-9; }

require_rejected() { prints '^rejected$' write_from "$@" || fail "$2 in ${sites[$1]} was not rejected at $3"; }

# require_only_orders PRIMARY-SITE
require_only_orders() {
    local index pod count before=()
    wait_for_writes orders "$1"
    for index in 0 1; do before[index]=$(count_connections "$index"); done
    for pod in reports no-sidecar; do
        for index in 0 1; do require_rejected "$index" "$pod" gtm-db; done
        require_rejected 1 "$pod" "$(payments_server_ip 1)"
    done
    for index in 0 1; do
        count=$(count_connections "$index")
        count=$((count - before[index] - 1)) # Reading the counter takes one connection.
        [ "$count" = 0 ] || fail "the server in ${sites[index]} got $count connections while only denied clients called"
    done
    # An outage would have rejected the clients too. These writes connect, so they come after both counts.
    for index in 0 1; do
        prints "^$1$" write_from "$index" orders gtm-db || fail "orders in ${sites[index]} no longer reaches $1"
    done
}

# create_payments_pods INDEX SERVER-INJECTION: fails until the webhook has admitted every pod.
create_payments_pods() {
    sed "s/SITE/${sites[$1]}/; s/INJECT/$2/" "$identity_files/workloads.yaml" | payments "$1" apply -f - || true
    payments "$1" get serviceexport/db pod/{db,orders,reports,no-sidecar}
}

# move_payments OLD-INDEX NEW-INDEX: the old primary only becomes read-only, since eu has no identity to replicate with.
move_payments() {
    local script replicaof='--namespace payments exec db -c main -- redis-cli replicaof'
    printf -v script 'kubectl --kubeconfig %q %s 127.0.0.1 1 && kubectl --kubeconfig %q %s no one' \
        "${configs[$1]}" "$replicaof" "${configs[$2]}" "$replicaof"
    fleet 0 switchover payments/db --to "${sites[$2]}" --run "$script" --yes --reason test
}

# doctor_reports JQ-CONDITION: tests the list of findings about this database's network, and saves it.
doctor_reports() {
    fleet 0 doctor -o json >"$work/doctor.json" || true
    jq '[.risks[] | select(.rule == "sidecars" and (.what | contains("payments")))]' "$work/doctor.json" |
        tee "$work/payments-risks.json"
    [ "$(jq "$1" "$work/payments-risks.json")" = true ]
}

stage_tcp_identity() {
    local GTM_WAIT_SECONDS=${GTM_WAIT_SECONDS:-180}
    run_stages tcp-identity-{remove,install,switchover,new-caller,doctor,lockout,remove}
}

stage_tcp_identity_install() {
    local index port injection=(disabled enabled)
    prints 'enforce: true' fleet 0 get WorkloadIdentity -o yaml >/dev/null || fail "the WorkloadIdentity does not set enforce"
    docker build --quiet --tag gtm-bookstore:1 "$here/bookstore"
    wait_for "the managers to accept the policies" fleet 0 apply -f "$identity_files/policies.yaml" --reason test
    for index in 0 1; do
        kind load docker-image --name "gtm-${sites[index]}" gtm-bookstore:1
        on "$index" create namespace payments
        wait_for "the pods in ${sites[index]}" create_payments_pods "$index" "${injection[index]}"
    done
    for index in 0 1; do payments "$index" wait pods --all --for condition=Ready --timeout "${GTM_WAIT_SECONDS:-600}s"; done
    payments 0 expose service db --name db-replication --type NodePort
    port=$(payments 0 get service db-replication -o 'jsonpath={.spec.ports[0].nodePort}')
    prints ^OK payments_redis 0 set origin eu
    prints ^OK payments_redis 1 replicaof "$(node_address 0)" "$port"
    wait_for "eu to become active" fleet 0 switchover payments/db --to eu --yes --reason test
    wait_for "us to replicate" prints '^eu$' payments_redis 1 get origin
}

stage_tcp_identity_switchover() {
    require_only_orders eu
    move_payments 0 1
    require_only_orders us
}

# us is the primary, so the sessions also pass through the server's sidecar.
stage_tcp_identity_new_caller() {
    local index sessions=() stop_file=/tmp/stop-$$
    for index in 0 1; do
        : >"$work/session-$index"
        write_from "$index" orders gtm-db "$stop_file" >>"$work/session-$index" 2>&1 &
        sessions+=($!)
    done
    for index in 0 1; do wait_for "the session from ${sites[index]}" prints '^us$' cat "$work/session-$index"; done
    sed 's|sa/orders|&, cluster.local/ns/payments/sa/reports|' "$identity_files/policies.yaml" >"$work/two-callers.yaml"
    fleet 0 apply -f "$work/two-callers.yaml" --reason test
    wait_for_writes reports us
    sleep 50 # A gateway may keep the connections of a replaced filter chain for its drain time of 45 s.
    for index in 0 1; do
        payments "$index" exec orders -c main -- touch "$stop_file"
        wait "${sessions[index]}" || true
        prints '^kept$' cat "$work/session-$index" || fail "adding a caller ended the session from ${sites[index]}"
    done
}

# The finding must be true, and its policy must close the direct path but not that of the gateways.
stage_tcp_identity_doctor() {
    local server
    server=$(payments_server_ip 0)
    wait_for "gtm doctor to name only eu" \
        doctor_reports 'length == 1 and (.[0].what | startswith("in eu, payments/db:6379 can be reached around"))'
    prints '^-READONLY' write_from 0 no-sidecar "$server" || fail "the server in eu cannot be reached directly"
    payments 0 delete service db-replication --ignore-not-found
    jq -r '.[0].remedy' "$work/payments-risks.json" | sed 1d | payments 0 apply -f -
    wait_for "the NetworkPolicy to take effect" prints '^rejected$' write_from 0 no-sidecar "$server"
    wait_for "gtm doctor to drop the finding" doctor_reports 'length == 0'
    move_payments 1 0
    wait_for_writes orders eu
}

# Plaintext still reaches the primary in eu, but the standby's sidecar rejects it.
stage_tcp_identity_lockout() {
    local index
    fleet 0 apply -f "$identity_files/plaintext.yaml" --reason test
    wait_for "status to name us" prints 'closes payments/db:6379 in us,' fleet 0 status -o json
    wait_for_writes orders eu
    if move_payments 0 1; then fail "the switchover moved the database to a closed port"; fi
    fleet 0 switchover payments/db --to us --force --yes --reason test
    for index in 0 1; do require_rejected "$index" orders gtm-db; done
    wait_for "status to call the port closed" prints 'payments/db:6379 closed by' fleet 0 status -o json
    fleet 0 delete DestinationRule payments/db --reason test
    wait_for "orders to reach us" prints '^-READONLY' write_from 0 orders gtm-db
}

stage_tcp_identity_remove() {
    local index resource
    for index in 0 1; do on "$index" delete namespace payments --ignore-not-found --wait=false; done
    for index in 0 1; do
        wait_for "${sites[index]} to delete the namespace" prints NotFound on "$index" get namespace payments
    done
    for resource in DestinationRule:db GlobalService:db AuthorizationPolicy:db PeerAuthentication:default; do
        if prints 'namespace: payments' fleet 0 get "${resource%:*}" -o yaml >/dev/null; then
            fleet 0 delete "${resource%:*}" "payments/${resource#*:}" --force --reason test
        fi
    done
}
