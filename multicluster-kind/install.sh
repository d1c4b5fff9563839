#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Installs a production layout of gtm into three clusters: eu, us and ap. Each gets an etcd member, managers, DNS nodes,
# the agent, gateways and a demo application. The fleet survives the loss of any one cluster. You can run the script
# again, which renews the identities.
#
#   install.sh --kubeconfig EU US AP [--only-services] [--no-wait] [--manager-set KEY=VALUE,…] [--agent-set KEY=VALUE,…]
#
# Images: GTM_IMAGE (gtm-manager), GTM_AGENT_IMAGE (gtm-cluster-agent), GTM_TAG (the charts' appVersion).
# Keys are kept in GTM_WORK.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
charts=$here/../deploy/helm
# shellcheck source=fleet.sh
. "$here/fleet.sh"

only_services=false wait=true manager_set="" agent_set=""
need kubectl "https://kubernetes.io/docs/tasks/tools/"
need helm "https://helm.sh/docs/intro/install/"
need gtm "pip install . in this tree, or make setup and PATH=.venv/bin:\$PATH"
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
image=${GTM_IMAGE:-gtm-manager} agent_image=${GTM_AGENT_IMAGE:-gtm-cluster-agent} tag=${GTM_TAG:-$(chart_version)}
domain=gtm.test

# each FUNCTION: runs the function for all three clusters in parallel.
each() {
    local index running=() failed=false
    for index in 0 1 2; do
        "$1" "$index" &
        running+=($!)
    done
    for index in 0 1 2; do wait "${running[index]}" || failed=true; done
    if $failed; then exit 1; fi
}

# chart INDEX RELEASE CHART EXTRA ARGS…: installs or upgrades a release. Reads the values from standard input.
chart() {
    local index=$1 release=$2 name=$3 extra=$4
    shift 4
    helm upgrade --install "$release" "$charts/$name" --kubeconfig "${configs[index]}" --namespace gtm \
        --create-namespace --values - ${extra:+--set "$extra"} "$@" >/dev/null 2>"$work/helm-$index.log" ||
        fail "helm upgrade $release in ${sites[index]}: $(tail -5 "$work/helm-$index.log")"
}

# address INDEX SERVICE: waits for the Service's load balancer address and prints it.
address() {
    local found deadline=$((SECONDS + 300))
    until found=$(on "$1" get service "$2" -o 'jsonpath={.status.loadBalancer.ingress[0].ip}') && [ -n "$found" ]; do
        [ $SECONDS -lt $deadline ] || fail "service $2 in ${sites[$1]} got no IP address in 5 minutes: its cluster needs a" \
            "load balancer that assigns one (see kubectl describe service $2 -n gtm)"
        sleep 2
    done
    echo "$found"
}

# secret NAME DIRECTORY: prints an identity as a Secret, with the file names that cert-manager uses.
secret() {
    kubectl create secret generic "$1" --from-file=tls.crt="$work/$2/svid.pem" --from-file=tls.key="$work/$2/key.pem" \
        --from-file=ca.crt="$work/$2/bundle.pem" --dry-run=client -o yaml
    echo ---
}

# identity CA KIND NAME DIRECTORY FLAGS…: issues a certificate, unless one less than a week old exists.
identity() {
    local authority=$1 kind=$2 name=$3 folder=$4
    shift 4
    [ -z "$(find "$work/$folder/svid.pem" -mtime -7 2>/dev/null)" ] || return 0
    gtm ca issue "$work/$authority" "$kind" "$name" --out "$work/$folder" --ttl 30d "$@" >/dev/null
}

manager_values() {
    cat <<EOF
site: ${sites[$1]}
onlyServices: $2
image: {repository: $image, tag: "$tag"}
dns: {zones: [shop.$domain]}
etcd:
  member:
    enabled: true
    name: ${sites[$1]}
    address: "${etcd[$1]:-}"
    members: {$(for n in 0 1 2; do [ -z "${etcd[n]:-}" ] || printf '%s: "%s", ' "${sites[n]}" "${etcd[n]}"; done)}
    identitySecret: gtm-etcd-identity
    service: {type: LoadBalancer}
  bootstrap:
    enabled: $3
    identitySecret: gtm-root
    clusters: [eu, us, ap]
    dnsNodes: [$(for site in "${sites[@]}"; do printf '%s-gtm-dns-0, %s-gtm-dns-1, ' "$site" "$site"; done)]
EOF
}

agent_values() {
    cat <<EOF
cluster: ${sites[$1]}
region: ${sites[$1]}
trustDomain: ${sites[$1]}.$domain
onlyServices: $2
image: {repository: $agent_image, tag: "$tag"}
etcd: {endpoints: [$(printf '"%s:2379", ' "${etcd[@]:-none}")]}
managers: [$(printf '"%s:18000", ' "${managers[@]:-none}")]
gateway: {address: "${gateways[$1]:-}", ports: {public: 80}}
EOF
}

etcd=() managers=() nameservers=() gateways=()
mkdir -p "$work" && chmod 700 "$work"

services() {
    # On an existing installation, this step would delete every object except the Services.
    on "$1" get service gtm-etcd edge-gateway >/dev/null 2>&1 && return
    manager_values "$1" true false | chart "$1" gtm gtm-manager "$manager_set"
    agent_values "$1" true | chart "$1" edge gtm-cluster-agent "$agent_set"
}

identities() {
    local site=${sites[$1]} address=${etcd[$1]}
    [ -d "$work/$site" ] || gtm ca init "$work/$site" "$site.$domain" >/dev/null
    identity control etcd "$site" "etcd-$address" --ip "$address"
    identity control manager "$site" "manager-$site"
    identity control dns "$site" "dns-$site"
    identity control agent "$site" "agent-$site"
    identity "$site" cluster-agent "$site" "cluster-$site"
    identity "$site" gateway "$site" "gateway-$site"
}

secrets() {
    local site=${sites[$1]}
    {
        secret gtm-root root
        secret gtm-etcd-identity "etcd-${etcd[$1]}"
        secret gtm-manager-identity "manager-$site"
        secret gtm-dns-identity "dns-$site"
        secret edge-control "agent-$site"
        secret edge-cluster "cluster-$site"
        secret edge-gateway "gateway-$site"
    } | on "$1" apply -f - >/dev/null
}

managers() {
    local hooks=(--timeout 15m) bootstrap=false
    $wait || hooks=(--no-hooks)
    # One release creates the etcd users and roles, as soon as the members have a quorum.
    [ "$1" != 2 ] || bootstrap=true
    manager_values "$1" false "$bootstrap" | chart "$1" gtm gtm-manager "$manager_set" "${hooks[@]}"
}

agents() {
    agent_values "$1" false | chart "$1" edge gtm-cluster-agent "$agent_set"
    sed "s|CLUSTER|${sites[$1]}|; s|IMAGE|$image:$tag|" "$here/application.yaml" |
        kubectl --kubeconfig "${configs[$1]}" apply -f - >/dev/null
}

rolled_out() {
    local workload
    for workload in "${workloads[@]}"; do
        kubectl --kubeconfig "${configs[$1]}" --namespace gtm rollout status "$workload" --timeout 10m >/dev/null ||
            fail "$workload of ${sites[$1]} is not ready (see kubectl describe pods -n gtm)"
        echo "  ${sites[$1]}: $workload is ready"
    done
}

documents() {
    local index site ns
    ns=$(printf "ns-%s.shop.$domain, " "${sites[@]}")
    for index in 0 1 2; do
        site=${sites[index]}
        cat <<EOF
---
apiVersion: gtm.internal/v1alpha1
kind: Cluster
metadata: {name: $site}
spec:
  locality: {region: $site}
  coordinates: $(case $site in eu) echo "{latitude: 50.1, longitude: 8.7}" ;; us) echo "{latitude: 39, longitude: -77.5}" ;; *) echo "{latitude: 1.4, longitude: 103.8}" ;; esac)
  trustDomain: $site.$domain
  state: active
EOF
        for process in "manager-0 ${managers[index]}:8080" "manager-1 ${managers[index]}:8080" \
            "dns-0 ${nameservers[index]}:8082" "dns-1 ${nameservers[index]}:8082"; do
            cat <<EOF
---
apiVersion: gtm.internal/v1alpha1
kind: Witness
metadata: {name: $site-gtm-${process% *}}
spec: {site: $site, region: $site, ready: "${process#* }"}
EOF
        done
    done
    cat <<EOF
---
apiVersion: gtm.internal/v1alpha1
kind: DnsZone
metadata: {name: shop}
spec:
  origin: shop.$domain
  soa: {mname: ns-eu.shop.$domain, rname: hostmaster.$domain}
  ns: [$ns]
  records:
$(for index in 0 1 2; do echo "    - {name: ns-${sites[index]}, type: A, values: [${nameservers[index]}]}"; done)
---
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: shop, name: web}
spec:
  hosts: [web.shop.$domain]
  ports: [{name: http, port: 80}]
  dns: {ttl: {min: 5s, max: 10s}}
EOF
}

say "Creating the Services first, because the certificates need their load balancer addresses"
each services
if $only_services; then exit; fi
for index in 0 1 2; do
    etcd+=("$(address "$index" gtm-etcd)") managers+=("$(address "$index" gtm-manager)")
    nameservers+=("$(address "$index" gtm-dns)") gateways+=("$(address "$index" edge-gateway)")
done

say "Issuing identities for 30 days. Run this script again before they expire"
[ -d "$work/control" ] || gtm ca init "$work/control" "control.$domain" >/dev/null
identity control operator operator operator
identity control root root root
each identities
each secrets

say "Installing etcd, managers and DNS nodes"
each managers

say "Installing agents, gateways and the demo application"
each agents
documents >"$work/fleet.yaml"
if ! $wait; then
    say "Not waiting for pods. When they are ready, run: gtm apply -f $work/fleet.yaml"
    exit
fi
workloads=(statefulset/gtm-manager statefulset/gtm-dns statefulset/edge-agent)
each rolled_out
fleet 0 apply -f "$work/fleet.yaml" --reason "first installation"
workloads=(deployment/edge-gateway)
each rolled_out

say "Done. Try these commands:"
cat <<EOF
  dig @${nameservers[0]} web.shop.$domain                 # any of ${nameservers[*]} answers
  curl -H 'Host: web.shop.$domain' http://${gateways[0]}/   # the public listener of eu
  kubectl --kubeconfig ${configs[0]} -n gtm port-forward service/gtm-manager 8080 &
  export GTM_API=127.0.0.1:8080 GTM_IDENTITY=$work/operator
  gtm status; gtm explain shop/web
  $here/demo.sh --kubeconfig ${configs[*]}
EOF
