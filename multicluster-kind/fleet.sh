# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Shared variables and functions for the three clusters eu, us and ap. Sourcing this file changes no cluster.

sites=(eu us ap)
configs=() callers=() stop_files=()
image=${GTM_IMAGE:-gtm-manager} agent_image=${GTM_AGENT_IMAGE:-gtm-cluster-agent}
work=${GTM_WORK:-$here/.fleet}

# Prints the image tag that the charts use by default.
chart_version() { sed -n 's/^appVersion: //p' "$here/../deploy/helm/gtm-manager/Chart.yaml"; }
image_tag() { echo "${GTM_TAG:-$(chart_version)}"; }

say() { printf '\n== %s\n' "$*"; }
fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

[ "${BASH_VERSINFO[0]}" -ge 4 ] || fail "bash $BASH_VERSION is too old: use bash 4 or later (macOS: brew install bash)"

# need PROGRAM INSTALL-HINT
need() { command -v "$1" >/dev/null || fail "no $1 on the PATH: $2"; }

# Parses `--kubeconfig A B C` at the start of the arguments.
take_kubeconfigs() {
    [[ ${1:-} = --kubeconfig && $# -ge 4 ]] || fail "name three clusters: --kubeconfig EU US AP (one file each)"
    configs=("$2" "$3" "$4")
    local index
    for index in 0 1 2; do
        [ -r "${configs[index]}" ] || fail "${configs[index]}: no such kubeconfig file"
        on "$index" get --raw /readyz >/dev/null || fail "${configs[index]}: the cluster is unreachable (see above)"
    done
}

# on INDEX ARGS…: runs kubectl in one cluster. The default namespace is gtm's.
on() {
    local index=$1
    shift
    kubectl --kubeconfig "${configs[index]}" --namespace gtm --request-timeout 30s "$@"
}

# fleet INDEX ARGS…: runs the gtm CLI as an operator, through that cluster's managers. A plain `gtm` would use the
# fleet that was applied last, which need not be the demo's.
fleet() {
    local index=$1 forward line
    shift
    coproc kubectl --kubeconfig "${configs[index]}" --namespace gtm port-forward service/gtm-manager :8080 2>&1
    forward=$COPROC_PID
    IFS= read -r -t 30 line <&"${COPROC[0]}" || line=
    if [[ $line != *"127.0.0.1:"* ]]; then
        kill "$forward" 2>/dev/null || true
        fail "no manager of ${sites[index]} can be reached: ${line:-no answer}"
    fi
    line=${line#*127.0.0.1:}
    local status=0
    GTM_API=127.0.0.1:${line%% *} GTM_IDENTITY=$work/operator gtm "$@" || status=$?
    kill "$forward" 2>/dev/null || true
    wait "$forward" 2>/dev/null || true
    return "$status"
}

shop() { on "$1" --namespace shop --request-timeout 0 "${@:2}"; }

# call INDEX SECONDS: sends requests from that cluster, and prints the response counts by serving cluster as JSON.
call() { shop "$1" exec -i deployment/caller -c caller -- python - "${@:2}" <"$here/caller.py"; }

# start_calls INDEX: sends requests in the background. stop_calls INDEX leaves their counts in $work/calls-INDEX.
start_calls() {
    stop_files[$1]=/tmp/stop-$$-$RANDOM
    : >"$work/calls-$1.log"
    call "$1" 7200 "${stop_files[$1]}" >"$work/calls-$1" 2>>"$work/calls-$1.log" &
    callers[$1]=$!
    wait_for "the caller in ${sites[$1]} to start" prints started cat "$work/calls-$1.log"
}

stop_calls() {
    wait_for "the caller in ${sites[$1]} to stop" shop "$1" exec deployment/caller -- touch "${stop_files[$1]}"
    wait "${callers[$1]}" || true
    unset "callers[$1]"
    sed -n '2,21p' "$work/calls-$1.log" >&2
}

stop_all_calls() {
    local index
    for index in "${!callers[@]}"; do (GTM_WAIT_SECONDS=0 stop_calls "$index") 2>/dev/null || true; done
}

# wait_for DESCRIPTION COMMAND…: repeats the command until it succeeds. At the deadline, shows its last output and exits.
wait_for() {
    local description=$1 output deadline=$((SECONDS + ${GTM_WAIT_SECONDS:-600}))
    shift
    echo "  waiting for $description"
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting for $description. The last output was:"$'\n'"$output"
        sleep 5
    done
}

# prints PATTERN COMMAND…: succeeds if the command's output matches, whatever its exit code.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    echo "$output"
    grep -Eq "$1" <<<"$output"
}

# served_by PATTERN: prints the pattern for counts with no failure and only these clusters.
served_by() { echo "^\{\"failed\": 0(, \"($1)\": [0-9]+)+\}$"; }

wait_for_local_traffic() {
    local index
    for index in "$@"; do
        wait_for "${sites[index]} to serve its own callers" prints "$(served_by "${sites[index]}")" call "$index" 5
    done
}

# address INDEX SERVICE: prints the IP address or host name of the Service's load balancer.
address() { on "$1" get service "$2" -o 'go-template={{with index .status.loadBalancer.ingress 0}}{{or .ip .hostname}}{{end}}'; }

# print_fleet_file VALUES INDEX…: prints a fleet file with these Helm values and clusters.
print_fleet_file() {
    local index path coordinates=("50.1 8.7" "39 -77.5" "1.4 103.8")
    cat <<EOF
domain: gtm.test
zone: shop.gtm.test
images: {manager: "$image", agent: "$agent_image", tag: "$(image_tag)"}
$1
clusters:
EOF
    for index in "${@:2}"; do
        path=${configs[index]}
        [[ $path = /* ]] || path=$PWD/$path
        path=${path//\'/\'\'}
        cat <<EOF
  - name: ${sites[index]}
    region: ${sites[index]}
    kubeconfig: '$path'
    coordinates: {latitude: ${coordinates[index]% *}, longitude: ${coordinates[index]#* }}
EOF
    done
}

# Copies the operator's current identity to $work/operator.
export_operator_identity() (
    umask 077
    mkdir -p "$work/operator"
    for names in tls.crt:svid.pem tls.key:key.pem ca.crt:bundle.pem; do
        content=$(on 0 get secret gtm-operator-identity --ignore-not-found \
            -o "go-template={{index .data \"${names%:*}\" | base64decode}}")
        [ -z "$content" ] || echo "$content" >"$work/operator/${names#*:}"
    done
)

deploy_application() {
    local index
    for index in "${!sites[@]}"; do
        sed "s|CLUSTER|${sites[index]}|; s|IMAGE|$image:$(image_tag)|" "$here/application.yaml" |
            shop "$index" apply -f - >/dev/null
    done
}

publish_application() {
    wait_for "the managers to accept the demo service" fleet 0 apply -f "$here/service.yaml" --reason "demo service"
    wait_for_local_traffic "${!sites[@]}"
    say "Done. Try these commands:"
    cat <<EOF
  gtm status; gtm explain shop/web; gtm dashboard
  dig @$(address 0 gtm-dns) web.shop.gtm.test
  curl -H 'Host: web.shop.gtm.test' http://$(address 0 edge-gateway)/
  $here/demo.sh --kubeconfig ${configs[*]}
EOF
}
