#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Installs gtm and a demo application in three clusters: eu, us and ap. It writes a fleet file and runs
# `gtm fleet apply`. For your own fleet, use that command directly (docs/start/kubernetes.md).
#
#   install.sh --kubeconfig EU US AP [--only-services] [--no-wait] [--manager-set KEY=VALUE,…] [--agent-set KEY=VALUE,…]
#
# Images: GTM_IMAGE (gtm-manager), GTM_AGENT_IMAGE (gtm-cluster-agent), GTM_TAG (the charts' appVersion).
# GTM_WORK gets the fleet file and an operator's identity. CAs in that directory are imported.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=fleet.sh
. "$here/fleet.sh"

only_services=false wait=true manager_set="" agent_set=""
need kubectl "https://kubernetes.io/docs/tasks/tools/"
need helm "https://helm.sh/docs/intro/install/"
need gtm "pip install . in this tree, in a virtual environment"
take_kubeconfigs "$@"
shift 4
while [ $# -gt 0 ]; do
    case $1 in
        --only-services) only_services=true ;;
        --no-wait) wait=false ;;
        --manager-set) manager_set=${2:?--manager-set needs KEY=VALUE} && shift ;;
        --agent-set) agent_set=${2:?--agent-set needs KEY=VALUE} && shift ;;
        *) fail "unknown option $1" ;;
    esac
    shift
done

mkdir -p "$work" && chmod 700 "$work"
print_fleet_file "values: {agent: {gateway: {ports: {public: 80}}}}" 0 1 2 >"$work/clusters.yaml"
apply=(gtm fleet apply -f "$work/clusters.yaml" --import-keys "$work" --manager-set "$manager_set" --agent-set "$agent_set")
if $only_services; then
    "${apply[@]}" --stop-after services || exit 1
    exit
fi
$wait || apply+=(--no-wait)
"${apply[@]}" --resources-out "$work/fleet.yaml" || exit 1
cat "$here/service.yaml" >>"$work/fleet.yaml"
export_operator_identity
deploy_application
if $wait; then
    publish_application
else
    say "Not waiting for pods. When they are ready, run: gtm apply -f $work/fleet.yaml"
fi
