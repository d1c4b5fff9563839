#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Demonstrates and measures failover. Callers in each cluster keep sending requests while the backends of eu fail and
# recover, a drill runs, and the whole cluster eu fails and recovers. Finally, a recovery plan moves an application
# to its standby. Exits with 0 only if all checks pass.
#
#   demo.sh --kubeconfig EU US AP [--lose COMMAND --return COMMAND]
#
# `--lose` stops the cluster eu and `--return` restores it. up.sh prints these commands for kind.
# Each step waits up to GTM_WAIT_SECONDS (600) for its preconditions. A measurement is never repeated.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=fleet.sh
. "$here/fleet.sh"
# shellcheck source=recovery.sh
. "$here/recovery.sh"
need kubectl "https://kubernetes.io/docs/tasks/tools/"
need gtm "pip install . in this tree, in a virtual environment"
need curl "https://curl.se/download.html"
take_kubeconfigs "$@"
shift 4
lose="" return=""
while [ $# -gt 0 ]; do
    case $1 in
        --lose) lose=${2:?--lose needs a command} ;;
        --return) return=${2:?--return needs a command} ;;
        *) fail "unknown option $1" ;;
    esac
    shift 2
done
wrong=0 is_lost=false backends_stopped=false

# Leaves the fleet running, also after a failed step.
restore() {
    if $is_lost; then bash -c "$return" || true; fi
    if $backends_stopped; then shop 0 scale deployment/web --replicas 1 || true; fi
    stop_all_calls
    remove_billing
}
trap restore EXIT

report_failure() {
    printf 'FAIL  %s\n' "$1"
    (fleet 1 status) || true
    (fleet 1 explain shop/web) || true
    wrong=1
}

# expect DESCRIPTION ACTUAL PATTERN
expect() {
    if [[ $2 =~ $3 ]]; then printf 'PASS  %s: %s\n' "$1" "$2"; else report_failure "$1: ${2:-no output}"; fi
}

# Succeeds if every agent reports, and no listener or link is out of rotation.
all_in_rotation() {
    local table
    table=$(COLUMNS=200 GTM_OUTPUT=table fleet 1 clusters)
    echo "$table"
    [ "$(grep -Ec 'FRESH.* -$' <<<"$table")" = 3 ]
}

# Succeeds once the drill has run, whatever its result. Exit code 3 means that a safety check kept it from starting.
run_drill() {
    local status=0
    fleet 1 drill run "$work/drill.yaml" --reason demo --yes 2>&1 | tee "$work/drill.log" || status=$?
    echo "$status" >"$work/drill.status"
    [ "$status" != 3 ]
}

say "Each cluster serves its own callers"
export_operator_identity
wait_for "all clusters to be in rotation" all_in_rotation
wait_for_local_traffic 0 1 2
for index in 0 1 2; do
    expect "callers in ${sites[index]}" "$(call "$index" 5)" "$(served_by "${sites[index]}")"
done

say "Stopping all backends in eu while requests continue"
start_calls 0
backends_stopped=true
shop 0 scale deployment/web --replicas 0
wait_for "the backends to stop" prints 'No resources found' shop 0 get pods --selector app=web
wait_for "other clusters to serve eu's callers" prints "$(served_by 'us|ap')" call 0 5
stop_calls 0
expect "callers in eu meanwhile" "$(<"$work/calls-0")" '"failed": 0, .*"(us|ap)": [0-9]+'
(fleet 1 explain shop/web --from eu) || true

say "Restarting the backends. Their traffic returns in steps"
start_calls 0
shop 0 scale deployment/web --replicas 1
backends_stopped=false
wait_for_local_traffic 0
stop_calls 0
expect "callers in eu" "$(<"$work/calls-0")" '"failed": 0.*"eu": [0-9]+'

say "Running a drill that drains eu and measures the effect on clients"
gateway=$(address 0 edge-gateway)
wait_for "eu's public listener" curl -fsS --noproxy '*' --max-time 10 -H 'Host: web.shop.gtm.test' "http://$gateway/"
cat >"$work/drill.yaml" <<EOF
title: Drain eu
steady-state-hypothesis:
  probes:
    - name: clients of eu's gateway are answered
      tolerance: 200
      provider: {type: http, url: "http://$gateway/", headers: {Host: web.shop.gtm.test}}
method: [{name: drain eu, provider: {type: gtm, fault: drain, cluster: eu}}]
phases: [{hold: 15s}]
expect: {decided: 10s, moved: 30s, restored: 5m, failedShare: 0%}
EOF
wait_for "the safety checks to pass, and the drill to end" run_drill
cat "$work/drill.log"
expect "exit code of the drill" "$(<"$work/drill.status")" '^0$'

if [ -n "$lose" ]; then
    say "Stopping the whole cluster eu, including its managers, etcd member and DNS nodes"
    wait_for "all clusters to be in rotation" all_in_rotation
    start_calls 1
    is_lost=true
    bash -c "$lose"
    wait_for "a quorum to mark eu as LOST" prints '^eu.*LOST' fleet 1 clusters
    (fleet 1 status) || true
    say "Restoring the cluster eu"
    bash -c "$return"
    is_lost=false
    wait_for "all clusters to be in rotation" all_in_rotation
    wait_for_local_traffic 0
    stop_calls 1
    expect "callers in us meanwhile" "$(<"$work/calls-1")" '"failed": 0, .*"us": [0-9]+'
fi

recover_billing
[ "$wrong" = 0 ] || fail "some checks failed. See the output above"
say "All checks passed"
