#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Demonstrates and measures failover. Callers in each cluster keep sending requests while the backends of eu fail and
# recover, a drill runs, and the whole cluster eu fails and recovers. Exits with 0 only if all checks pass.
#
#   demo.sh --kubeconfig EU US AP [--lose COMMAND --return COMMAND]
#
# `--lose` stops the cluster eu and `--return` restores it. up.sh prints these commands for kind.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=fleet.sh
. "$here/fleet.sh"
need kubectl "https://kubernetes.io/docs/tasks/tools/"
need gtm "make setup, then PATH=.venv/bin:\$PATH"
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
wrong=0

shop() {
    local index=$1
    shift
    kubectl --kubeconfig "${configs[index]}" --namespace shop "$@"
}

# call INDEX SECONDS: sends requests from that cluster, and prints the response counts by serving cluster as JSON.
call() { shop "$1" exec -i deployment/caller -- python - "$2" <"$here/caller.py"; }

# expect DESCRIPTION ACTUAL PATTERN
expect() {
    if [[ $2 =~ $3 ]]; then printf 'PASS  %s: %s\n' "$1" "$2"; else
        printf 'FAIL  %s: %s\n' "$1" "$2"
        wrong=1
    fi
}

say "Each cluster serves its own callers"
for index in 0 1 2; do
    expect "callers in ${sites[index]}" "$(call "$index" 5)" "^\{\"failed\": 0, \"${sites[index]}\": [0-9]+\}$"
done

say "Stopping all backends in eu while requests continue"
call 0 40 >"$work/answers" &
calling=$!
sleep 5
shop 0 scale deployment/web --replicas 0
wait "$calling"
expect "callers in eu meanwhile" "$(<"$work/answers")" '"failed": 0, .*"(us|ap)": [0-9]+'
fleet 1 explain shop/web --from eu || true

say "Restarting the backends. Their traffic returns in steps"
shop 0 scale deployment/web --replicas 2
shop 0 rollout status deployment/web --timeout 5m
call 0 60 >"$work/answers"
expect "callers in eu" "$(<"$work/answers")" '"failed": 0.*"eu": [0-9]+'

say "Running a drill that drains eu and measures the effect on clients"
address=$(on 0 get service edge-gateway -o 'jsonpath={.status.loadBalancer.ingress[0].ip}')
cat >"$work/drill.yaml" <<EOF
title: Drain eu
steady-state-hypothesis:
  probes:
    - name: clients of eu's gateway are answered
      tolerance: 200
      provider: {type: http, url: "http://$address/", headers: {Host: web.shop.gtm.test}}
method: [{name: drain eu, provider: {type: gtm, fault: drain, cluster: eu}}]
phases: [{hold: 15s}]
expect: {decided: 10s, moved: 30s, restored: 5m, failedShare: 0%}
EOF
# The safety checks reject a drill while traffic is still returning.
tries=12
until fleet 1 drill plan "$work/drill.yaml" >/dev/null 2>&1 || ((tries-- == 0)); do sleep 5; done
fleet 1 drill run "$work/drill.yaml" --reason demo --yes || wrong=1

if [ -n "$lose" ]; then
    say "Stopping the whole cluster eu, including its managers, etcd member and DNS nodes"
    bash -c "$lose"
    expect "callers in us" "$(call 1 60)" '"failed": 0, .*"us": [0-9]+'
    fleet 1 status || true
    expect "status of eu as seen from us" "$(fleet 1 clusters 2>&1 || true)" 'eu .*LOST'
    say "Restoring the cluster eu"
    bash -c "$return"
    for index in 0 1 2; do on "$index" wait --for=condition=Ready pod --all --timeout 30s >/dev/null 2>&1 || true; done
    expect "callers in us" "$(call 1 30)" '"failed": 0'
fi
[ "$wrong" = 0 ] || fail "some checks failed. See the output above"
say "All checks passed"
