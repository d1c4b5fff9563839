# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# The steps that are specific to kind. Sourcing this file changes no cluster.

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=fleet.sh
. "$here/fleet.sh"
# shellcheck source=sidecars.sh
. "$here/sidecars.sh"
configs=("$work"/{eu,us,ap}.kubeconfig)
read -ra zones <<<"${GTM_ZONES:-}"

# build_images SOURCE-DIRECTORY TAG
build_images() {
    docker build --quiet --file "$1/deploy/docker/manager.Dockerfile" --tag "$image:$2" "$1"
    docker build --quiet --file "$1/deploy/docker/agent.Dockerfile" --tag "$agent_image:$2" "$1"
}

# Prints the nodes of a cluster that run workloads.
workload_nodes() { kind get nodes --name "gtm-$1" | sort | grep worker || echo "gtm-$1-control-plane"; }

load_images() {
    local site
    for site in "${sites[@]}"; do
        kind load docker-image --name "gtm-$site" --nodes "$(workload_nodes "$site" | paste -sd, -)" \
            "$image:$1" "$agent_image:$1"
    done
}

print_kind_config() {
    local zone labels="topology.kubernetes.io/region: $1, topology.kubernetes.io/zone: $1"
    # A single control plane needs no leader election, and on a busy machine a lost lease would restart it.
    # The patch has no apiVersion, so that kind converts it for any version of kubeadm.
    cat <<EOF
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
kubeadmConfigPatches:
  - |
    kind: ClusterConfiguration
    controllerManager: {extraArgs: {leader-elect: "false"}}
    scheduler: {extraArgs: {leader-elect: "false"}}
nodes:
  - {role: control-plane, labels: {$labels-${zones[0]:-a}}}
EOF
    for zone in ${GTM_ZONES:-}; do echo "  - {role: worker, labels: {$labels-$zone}}"; done
}

create_cluster() {
    say "Setting up cluster $1"
    # Use a separate kubeconfig file, so that kubectl's current context does not change.
    kind get clusters 2>/dev/null | grep -x "gtm-$1" >/dev/null ||
        print_kind_config "$1" | kind create cluster --name "gtm-$1" --config - --wait 5m \
            --kubeconfig "$work/$1.kubeconfig" ${GTM_NODE_IMAGE:+--image "$GTM_NODE_IMAGE"}
    kind get kubeconfig --name "gtm-$1" >"$work/$1.kubeconfig"
}

create_clusters() {
    local site
    mkdir -p "$work" && chmod 700 "$work"
    for site in "${sites[@]}"; do create_cluster "$site"; done
}

# All clusters share this machine's CPUs, and kind has no metrics for autoscaling the gateways.
print_kind_values() {
    local replicas=$((${#zones[@]} > 1 ? 2 : 1))
    cat <<EOF
values:
  manager:
    manager:
      replicas: $replicas
      resources: {requests: {cpu: 100m}}
    dns:
      replicas: $replicas
      workers: 1
      resources: {requests: {cpu: 100m}}
      service: {externalTrafficPolicy: Cluster}
  agent:
    agent: {resources: {requests: {cpu: 40m}}}
    gateway:
      replicas: $replicas
      autoscaling: {enabled: false}
      ports: {public: 80}
      tcpPorts: [{port: 6379}]
      resources: {requests: {cpu: 100m}}
      service: {externalTrafficPolicy: Cluster}
    injection: {resources: {requests: {cpu: 10m}}}
    resolver: {replicas: $replicas${GTM_COREDNS_IMAGE:+, image: $GTM_COREDNS_IMAGE}}
EOF
}

node_address() {
    docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' "$(workload_nodes "${sites[$1]}" | sed -n 1p)"
}

# kind has no load balancers. A node's address replaces one, because kube-proxy handles the traffic sent to it.
# assign_address INDEX SERVICE…: waits for each Service, for as long as the calling script runs.
assign_address() {
    local address service
    address=$(node_address "$1")
    for service in "${@:2}"; do
        until on "$1" patch service "$service" --subresource=status --type=merge \
            --patch "{\"status\":{\"loadBalancer\":{\"ingress\":[{\"ip\":\"$address\"}]}}}" \
            >"$work/load-balancer.log" 2>&1; do
            kill -0 $$ 2>/dev/null || return
            sleep 5
        done
    done
}

assign_addresses() {
    local index
    for index in "$@"; do assign_address "$index" gtm-etcd gtm-manager gtm-dns edge-gateway; done
}

# apply_fleet INDEX…: makes these clusters the fleet.
apply_fleet() {
    {
        if injects; then echo "sidecars: true"; fi
        echo "cluster_dns: true"
        print_fleet_file "$(print_kind_values)" "$@"
    } >"$work/clusters.yaml"
    assign_addresses "$@" &
    gtm fleet apply -f "$work/clusters.yaml" --import-keys "$work" --yes
    wait $!
    export_operator_identity
}
