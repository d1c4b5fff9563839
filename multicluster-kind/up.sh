#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Creates three kind clusters on this machine (eu, us and ap), with gtm and a demo application. You can run it again.
# Needs Docker with about 8 GB of memory. The steps that are not specific to kind are in install.sh.
#
# GTM_ZONES ("a b") lists the zones of each cluster. Each zone gets one worker node. GTM_NODE_IMAGE replaces kind's
# default node image.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=fleet.sh
. "$here/fleet.sh"

need docker "https://docs.docker.com/engine/install/"
need kind "https://kind.sigs.k8s.io/docs/user/quick-start/#installation"
need kubectl "https://kubernetes.io/docs/tasks/tools/"
need helm "https://helm.sh/docs/intro/install/"
need gtm "make setup in this tree, then PATH=.venv/bin:\$PATH"
docker info >/dev/null 2>&1 || fail "Docker is not responding. Start it, or add your user to the docker group"
# The inotify instances of all nodes count against root's limit, which is 128 on many machines.
watchers=/proc/sys/fs/inotify/max_user_instances
if [ -r "$watchers" ] && [ "$(<"$watchers")" -lt 256 ]; then
    fail "the inotify limit is too low for this many nodes. Run: sudo sysctl fs.inotify.max_user_instances=512"
fi

say "Preparing images"
tag=$(chart_version)
for image in manager:gtm-manager agent:gtm-cluster-agent; do
    docker build --quiet --file "$here/../deploy/docker/${image%:*}.Dockerfile" --tag "${image#*:}:$tag" "$here/.."
done

nodes() {
    cat <<EOF
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - {role: control-plane}
EOF
    for zone in ${GTM_ZONES:-a b}; do
        echo "  - {role: worker, labels: {topology.kubernetes.io/region: $1, topology.kubernetes.io/zone: $1-$zone}}"
    done
}

mkdir -p "$work" && chmod 700 "$work"
for site in "${sites[@]}"; do
    say "Setting up cluster $site"
    # Use a separate kubeconfig file, so that kubectl's current context does not change.
    kind get clusters 2>/dev/null | grep -qx "gtm-$site" ||
        nodes "$site" | kind create cluster --name "gtm-$site" --config - --wait 5m --kubeconfig "$work/$site.kubeconfig" \
            ${GTM_NODE_IMAGE:+--image "$GTM_NODE_IMAGE"}
    kind get kubeconfig --name "gtm-$site" >"$work/$site.kubeconfig"
    workers=$(kind get nodes --name "gtm-$site" | grep worker | paste -sd, -)
    kind load docker-image --name "gtm-$site" --nodes "$workers" "gtm-manager:$tag" "gtm-cluster-agent:$tag"
    configs+=("$work/$site.kubeconfig")
done

# All clusters share this machine's CPUs, and kind has no metrics for autoscaling the gateways.
managers=dns.service.externalTrafficPolicy=Cluster,dns.resources.requests.cpu=100m
agents=gateway.service.externalTrafficPolicy=Cluster,gateway.resources.requests.cpu=100m,gateway.autoscaling.enabled=false
install=("$here/install.sh" --kubeconfig "${configs[@]}" --manager-set "$managers" --agent-set "$agents")
"${install[@]}" --only-services >/dev/null

# kind has no load balancers. A worker's address replaces one, because kube-proxy handles the traffic sent to it.
for index in 0 1 2; do
    worker=$(docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' "gtm-${sites[index]}-worker")
    for service in gtm-etcd gtm-manager gtm-dns edge-gateway; do
        on "$index" patch service "$service" --subresource=status --type=merge \
            --patch "{\"status\":{\"loadBalancer\":{\"ingress\":[{\"ip\":\"$worker\"}]}}}" >/dev/null
    done
done

"${install[@]}"
lost="docker ps --quiet --all --filter name=^gtm-eu-"
say "To include the loss of the whole cluster eu in the demo, run:"
echo "  $here/demo.sh --kubeconfig ${configs[*]} --lose 'docker pause \$($lost)' --return 'docker unpause \$($lost)'"
