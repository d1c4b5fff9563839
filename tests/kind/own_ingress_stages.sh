# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154,SC2034
# The stages that follow the tutorial "Keep your ingress", with Traefik in each cluster and a load balancer outside it.
# `own-ingress` runs them all. It creates its clusters, and deletes them.

ingress_page=$root/docs/start/your-ingress.md
ingress_files=$root/tests/kind/own_ingress
ingress_work=$work/own-ingress
ingress_host=shop.apps.example.com

# page_block TEXT: prints the tutorial's only code block that contains the text.
page_block() {
    awk -v text="$1" '
        /^```/ {if (inside && index(block, text)) {printf "%s", block; found++}; inside = !inside; block = ""; next}
        {block = block $0 "\n"}
        END {exit found != 1}' "$ingress_page" || fail "the tutorial must have one code block with: $1"
}

# as_reader SCRIPT: runs a script with the tutorial's contexts. The fleet's DNS nodes replace the system's resolver.
as_reader() (
    local options=(--mount)
    [ "$(id -u)" = 0 ] || options+=(--map-root-user)
    cd "$ingress_work" || exit
    # shellcheck disable=SC2016
    KUBECONFIG=${configs[0]}:${configs[1]}:${configs[2]} unshare "${options[@]}" \
        sh -c 'mount --bind resolv.conf /etc/resolv.conf && exec bash -euo pipefail -c "$0"' "$1"
)

# follow_page TEXT: runs that code block.
follow_page() {
    local script
    script=$(page_block "$1") || return
    as_reader "$script"
}

# The load balancers redirect HTTP, so the drill takes the `https://` URL that the tutorial advises.
run_drill() {
    local script
    script=$(page_block 'gtm drill run') || return
    as_reader "${script//http:\/\//https://} --ca-file tls.crt --yes"
}

balancer_address() { docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' "gtm-balancer-${sites[$1]}"; }

# balancer_responds INDEX STATUS [SCHEME]
balancer_responds() {
    prints "^$2$" curl -s --noproxy '*' --max-time 30 --output /dev/null --write-out '%{http_code}' \
        --cacert "$ingress_work/tls.crt" --connect-to "::$(balancer_address "$1"):" "${3:-https}://$ingress_host/"
}

# balancer_is_dead INDEX
balancer_is_dead() {
    balancer_responds "$1" 301 http && balancer_responds "$1" 504
}

# Prints the arguments of a client that resolves the host for each request, so that no cache hides a wrong answer.
print_client_arguments() {
    printf '%s\n' "$root/tests/kind/dns_client.py" --host "$ingress_host" --no-cache --ca-file "$ingress_work/tls.crt"
    cut -d' ' -f2 "$ingress_work/resolv.conf"
}

# clients_reach SITE…: succeeds if no request fails, and only these sites serve them, in about equal shares.
clients_reach() {
    local arguments counts site requests=$(($# > 1 ? 60 : 30))
    mapfile -t arguments < <(print_client_arguments)
    counts=$(python "${arguments[@]}" --requests "$requests" --stop-at-failure)
    prints "$(served_by "$(tr ' ' '|' <<<"$*")")" echo "$counts" || return
    for site in "$@"; do
        jq -e ".$site >= 0.6 * $requests / $#" <<<"$counts" >/dev/null || return
    done
}

# wait_for_clients SITE…
wait_for_clients() {
    local begun=$SECONDS
    wait_for "clients to reach only $*" clients_reach "$@"
    echo "  that took at most $((SECONDS - begun)) s"
}

stage_own_ingress() {
    run_stages own-ingress-{clusters,install,label,pods,tune,rollout,broken-survivor,drill,controller,cluster,down}
}

# set_up_ingress_cluster INDEX GTM-IMAGE TRAEFIK-IMAGE
set_up_ingress_cluster() {
    local site=${sites[$1]}
    create_cluster "$site"
    sed -i "s/kind-gtm-$site/$site/" "${configs[$1]}"
    kind load image-archive --name "gtm-$site" "$ingress_work/images.tar"

    sed "s/NODE_ADDRESS/$(node_address "$1")/" "$ingress_files/balancer.yaml" >"$ingress_work/balancer-$site.yaml"
    docker run --detach --name "gtm-balancer-$site" --network kind \
        --volume "$ingress_work/balancer-$site.yaml:/balancer/balancer.yaml:ro" \
        --volume "$ingress_work/tls.crt:/balancer/tls.crt:ro" --volume "$ingress_work/tls.key:/balancer/tls.key:ro" "$3" \
        --global.checknewversion=false --providers.file.filename=/balancer/balancer.yaml \
        --entrypoints.http.address=:80 --entrypoints.https.address=:443 --entrypoints.hang.address=127.0.0.1:8081
    sed "s|CLUSTER|$site|; s|GTM_IMAGE|$2|; s|TRAEFIK_IMAGE|$3|; s|BALANCER_ADDRESS|$(balancer_address "$1")|" \
        "$ingress_files/workloads.yaml" | kubectl --kubeconfig "${configs[$1]}" apply -f - >/dev/null
}

# The key is readable by the container's user. The directory above it is private.
create_balancer_certificate() {
    need openssl "install openssl"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "/CN=$ingress_host" \
        -addext "subjectAltName=DNS:$ingress_host" -keyout "$ingress_work/tls.key" -out "$ingress_work/tls.crt"
    chmod 644 "$ingress_work"/tls.{key,crt}
}

stage_own_ingress_clusters() {
    local index pids=() traefik=gtm.test/traefik:3
    local image=registry.example.com/gtm-manager agent_image=registry.example.com/gtm-cluster-agent
    if ! docker image inspect "$traefik" >/dev/null 2>&1; then
        traefik=docker.io/library/traefik:v3.7.1
        docker pull "$traefik"
    fi
    build_images "$root" "$(image_tag)"
    mkdir -p "$ingress_work" && chmod 700 "$work"
    create_balancer_certificate
    docker save --output "$ingress_work/images.tar" {"$image","$agent_image"}:"$(image_tag)" "$traefik"
    for index in 0 1 2; do
        set_up_ingress_cluster "$index" "$image:$(image_tag)" "$traefik" &
        pids+=($!)
    done
    for index in 0 1 2; do wait "${pids[index]}"; done
    rm "$ingress_work/images.tar"
    for index in 0 1 2; do echo "nameserver $(node_address "$index")"; done >"$ingress_work/resolv.conf"
}

# The nodes already have the images, and share this machine's CPUs.
stage_own_ingress_install() {
    local index command cpu=resources.requests.cpu=100m
    page_block 'domain: ' >"$ingress_work/fleet.yaml"
    command=$(page_block 'gtm fleet apply')
    for index in 0 1 2; do assign_address "$index" gtm-etcd gtm-manager gtm-dns & done
    as_reader "${command/--build/--yes} --agent-set agent.replicas=1 --manager-set \
        manager.replicas=1,manager.$cpu,dns.replicas=1,dns.workers=1,dns.$cpu,dns.service.externalTrafficPolicy=Cluster"
    wait
    for index in 0 1 2; do
        prints '^gtm-dns gtm-etcd gtm-manager$' \
            on "$index" get services -o 'jsonpath={.items[?(@.spec.type=="LoadBalancer")].metadata.name}'
        wait_for "the ingress of ${sites[index]}" balancer_responds "$index" 200
        balancer_responds "$index" 301 http
    done
}

stage_own_ingress_label() {
    need dig "install bind9-dnsutils"
    follow_page 'gtm get DnsZone'
    page_block 'serve the hosts of exported Ingresses' | python -c '
import pathlib, sys, yaml
path = pathlib.Path(sys.argv[1])
zone = yaml.safe_load(path.read_text())
zone["spec"] |= yaml.safe_load(sys.stdin)
path.write_text(yaml.safe_dump(zone))' "$ingress_work/zone.yaml"
    follow_page 'gtm apply -f zone.yaml'
    follow_page 'label ingress'
    wait_for_clients eu us ap
    follow_page 'gtm explain'
}

stage_own_ingress_pods() {
    follow_page '--replicas 0'
    wait_for_clients us ap
    follow_page '--replicas 2'
}

stage_own_ingress_tune() {
    follow_page 'kind: GlobalService'
    wait_for_clients eu
}

stage_own_ingress_rollout() {
    local arguments
    mapfile -t arguments < <(print_client_arguments)
    shop 0 rollout status deployment/web --timeout 10m
    python "${arguments[@]}" >"$work/calls-external" &
    background_pid=$!
    shop 0 rollout restart deployment/web
    shop 0 rollout status deployment/web --timeout 10m
    wait_for "the old pods to stop" prints '^x x $' shop 0 get pods -o 'go-template={{range .items}}x {{end}}'
    kill "$background_pid" && wait "$background_pid"
    background_pid=""
    prints "$(served_by eu)" cat "$work/calls-external" || fail "the rollout moved or failed requests"
}

# set_ingress_path INDEX PATH
set_ingress_path() {
    shop "$1" patch ingress web --type json \
        --patch "[{\"op\": \"replace\", \"path\": \"/spec/rules/0/http/paths/0/path\", \"value\": \"$2\"}]"
}

# The standby's pods stay ready, and the health check follows the new path. Only the drill can find this fault.
stage_own_ingress_broken_survivor() {
    local output status=0
    set_ingress_path 1 /elsewhere
    wait_for "us to respond 404" balancer_responds 1 404
    output=$(run_drill 2>&1) || status=$?
    set_ingress_path 1 /
    wait_for "us to respond 200" balancer_responds 1 200
    prints 'us .* would get the traffic, but fails .*HTTP 404' tr -s '\n ' ' ' <<<"$output" ||
        fail "the drill did not blame us"
    [ "$status" = 3 ] || fail "the drill exited with $status instead of 3"
}

stage_own_ingress_drill() {
    run_drill
    clients_reach eu
}

# eu's pods stay ready. Its controller stays down, so that the next stage need not wait for a failback.
stage_own_ingress_controller() {
    on 0 --namespace traefik scale deployment/traefik --replicas 0
    wait_for_clients us
    balancer_is_dead 0
}

stage_own_ingress_cluster() {
    sed -i "/ $(node_address 1)$/d" "$ingress_work/resolv.conf"
    site_nodes 1 running | xargs docker kill
    wait_for_clients ap
    balancer_is_dead 1
}

stage_own_ingress_down() {
    docker rm --force gtm-balancer-{eu,us,ap}
    stage_down
}
