# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Shared variables and functions for the three clusters eu, us and ap. Sourcing this file changes no cluster.

sites=(eu us ap)
configs=()
work=${GTM_WORK:-$here/.fleet}

# Prints the image tag that the charts use by default.
chart_version() { sed -n 's/^appVersion: //p' "$here/../deploy/helm/gtm-manager/Chart.yaml"; }

say() { printf '\n== %s\n' "$*"; }
fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

[ "${BASH_VERSINFO[0]}" -ge 4 ] || fail "bash $BASH_VERSION is too old: use bash 4 or later (macOS: brew install bash)"

# need PROGRAM INSTALL-HINT
need() { command -v "$1" >/dev/null || fail "no $1 on the PATH: $2"; }

# Parses `--kubeconfig A B C` at the start of the arguments. Sets `taken` to the number of arguments consumed.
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

# fleet INDEX ARGS…: runs the gtm CLI as an operator, through that cluster's managers.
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
