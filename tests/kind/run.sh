#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Runs stages of stages.sh on real kind: run.sh [STAGE…]. The default is all stages. If Docker is not running, the script
# starts its own engine and builds the images. That needs root and the build tools. Without them, the test is skipped.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=${XDG_CACHE_HOME:-$HOME/.cache}/gtm/kind
export PATH=$here/../../.venv/bin:$work/kubernetes/bin:$PATH

[ $# -gt 0 ] || set -- up names demo demo demo commands rejoin rotate-ca up \
    inject demo sidecar-{failover,policy,job,restart,outage,rotate-ca} tcp-identity bookstore uninstall purge \
    existing-etcd down two-sites tie-breaker gitops down recovery cnpg-{moves,demoted} down \
    own-ingress release conformance down

# check_tools PROGRAM…: fails now if one of these, or a tool of the stages, is missing.
check_tools() {
    local tool missing=()
    for tool in "$@" "${stage_tools[@]}"; do command -v "$tool" >/dev/null || missing+=("$tool"); done
    if [ "${#missing[@]}" != 0 ]; then
        echo "error: the stages need programs that are not on the PATH: ${missing[*]}" >&2
        exit 1
    fi
}

stage_tools=(curl dig docker git gtm jq openssl python tar)
if [[ $* = *release* ]]; then stage_tools+=(gzip make sha256sum); fi
if [[ $* = *conformance* ]]; then stage_tools+=(go); fi

if docker info >/dev/null 2>&1; then
    check_tools helm kind kubectl
else
    if [ "$(id -u)" != 0 ] || ! command -v dockerd debootstrap micromamba go jq | awk 'END {exit NR != 5}'; then
        echo "skipped: Docker is not responding, and no engine can be started here"
        exit
    fi
    check_tools # images.sh installs helm, kind and kubectl
    mkdir -p "$work"
    export DOCKER_HOST=unix://$work/docker.sock GTM_NODE_IMAGE=kindest/node:gtm
    dockerd --data-root "$work/data" --exec-root "$work/exec" --pidfile "$work/pid" --host "$DOCKER_HOST" \
        --add-runtime here="$here/runc" --default-runtime here >"$work/dockerd.log" 2>&1 &
    engine=$!
    trap 'kill "$engine"; wait "$engine" || true' EXIT
    until docker info >/dev/null 2>&1; do kill -0 "$engine" && sleep 1; done
    "$here/images.sh" "$work"
    if [[ $* = *conformance* ]]; then "$here/conformance/images.sh" "$work" gtm.test/debian:12; fi
fi

containers() { docker ps --all --filter "name=^$1" --format '{{.Names}}'; }
if [ -n "$(containers gtm-)" ]; then
    echo "error: containers from up.sh or from an earlier run still exist. Remove them with:" >&2
    echo "  multicluster-kind/down.sh" >&2
    # A failed own-ingress stage leaves its load balancers, which belong to no cluster.
    for name in $(containers gtm-balancer-); do echo "  docker rm --force $name" >&2; done
    exit 1
fi
"$here/stages.sh" "$@"
