# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154,SC2034
# The stages that test the output of `make release` in two clusters. `release` runs them all.

# This registry does not exist. The nodes get the images from the release's archive.
release_registry=registry.gtm.test/team
release_work=$cache/release

# Runs the released program outside the checkout.
released_gtm() (
    cd "$release_work" || exit
    unset PYTHONPATH PYTHONDONTWRITEBYTECODE
    venv/bin/gtm "$@"
)

# require_images PATTERN: requires that each of gtm's images in the fleet's workloads matches.
require_images() {
    local index images
    for index in "${!sites[@]}"; do
        images=$(on "$index" get statefulsets,deployments,cronjobs -o 'jsonpath={..image}' |
            tr ' ' '\n' | grep -E 'gtm-(manager|cluster-agent):')
        if grep -Ev "$1" <<<"$images"; then fail "${sites[index]} has these unexpected images"; fi
    done
}

stage_release() { run_stages release-{build,clusters,previous,upgrade,purge,install}; }

# Needs no cluster. Builds the release, and installs its wheel in a new virtual environment.
stage_release_build() {
    make -C "$root" release REGISTRY="$release_registry" ARCHITECTURES="$(docker version --format '{{.Server.Arch}}')"
    rm -rf "$release_work"
    mv "$root/dist" "$release_work"
    (cd "$release_work" && sha256sum --check --quiet SHA256SUMS)
    python -m venv --without-pip "$release_work/venv"
    python -m pip --python "$release_work/venv/bin/python" install --quiet --no-compile "$release_work"/gtm_traffic_manager-*.whl
    gunzip "$release_work"/gtm-images-*.tar.gz
}

# Creates the clusters unless they exist, and loads the release's images.
stage_release_clusters() {
    local site sites=(eu us)
    create_clusters
    for site in "${sites[@]}"; do kind load image-archive --name "gtm-$site" "$release_work"/gtm-images-*.tar; done
}

# Needs empty clusters. The fleet file names no images, so the program must know them.
stage_release_install() {
    local index host sites=(eu us) image=$release_registry/gtm-manager
    rm -f "$release_work/fleet.yaml"
    KUBECONFIG=${configs[0]} released_gtm fleet init --domain gtm.test
    grep -F "manager: $image" "$release_work/fleet.yaml" || fail "gtm fleet init does not know the release's images"

    # The conformance stages need `documents`.
    print_fleet_file "$(print_kind_values)" "${!sites[@]}" |
        sed '/^  manager:$/a\    documents: {enabled: true, selector: ""}' |
        grep -v '^images:' >"$work/clusters.yaml"
    printf '%s: true\n' sidecars cluster_dns >>"$work/clusters.yaml"
    assign_addresses "${!sites[@]}" &
    released_gtm fleet apply -f "$work/clusters.yaml"
    wait $!
    require_images "^$release_registry/"
    export_operator_identity

    for index in "${!sites[@]}"; do
        on "$index" get namespace shop >/dev/null 2>&1 || on "$index" create namespace shop
        label_namespace "$index" shop
    done
    deploy_application
    for index in "${!sites[@]}"; do
        shop "$index" rollout status deployment/web deployment/caller --timeout "${GTM_WAIT_SECONDS:-600}s"
        prints '^pod/' shop "$index" get pods --selector app=caller,gtm.internal/injected -o name
        for host in web.shop.{global,svc.clusterset.local}; do
            wait_for "$host in ${sites[index]}" prints "$(served_by 'eu|us')" call_host "$index" "$host"
        done
    done
}

# call_host INDEX HOST: resolves the name in that cluster's caller, and calls it for a second.
call_host() { shop "$1" exec -i deployment/caller -c caller -- env "SERVICE_HOST=$2" python - 1 <"$here/caller.py"; }

# Needs no cluster.
stage_release_build_previous() {
    mkdir -p "$cache/$previous_commit"
    git -C "$root" archive "$previous_commit" | tar -x -C "$cache/$previous_commit"
    build_images "$cache/$previous_commit" "$previous_tag"
}

# Needs empty clusters. Installs the previous release with its own script, program, charts and images.
stage_release_previous() {
    local sites=(eu us) previous=$cache/$previous_commit
    stage_release_build_previous
    load_images "$previous_tag"
    PYTHONPATH=$previous prints "^$previous_tag$" gtm version
    PYTHONPATH=$previous GTM_TAG=$previous_tag bash -euo pipefail -c '
        . "$PYTHONPATH/multicluster-kind/kind.sh"
        sites=("$@")
        apply_fleet "${!sites[@]}"
    ' previous "${sites[@]}"
    GTM_TAG=$previous_tag deploy_application
    PYTHONPATH=$previous wait_for "the managers to accept the demo service" \
        fleet 0 apply -f "$here/service.yaml" --reason demo
    require_images ":$previous_tag$"
    wait_for_all_paths
}

wait_for_all_paths() {
    local index
    need dig "install bind9-dnsutils"
    wait_for_local_traffic "${!sites[@]}"
    for index in "${!sites[@]}"; do
        wait_for "the name server of ${sites[index]}" prints '^[0-9.]+$' dns_answer "$(node_address "$index")"
        wait_for "${sites[index]} to serve an external client" \
            curl -fsS --noproxy '*' --max-time 10 -H 'Host: web.shop.gtm.test' "http://$(node_address "$index")/"
    done
}

# Needs `release-previous`. Only the images change in the fleet file.
stage_release_upgrade() {
    local sites=(eu us)
    sed -i '/^images:/d' "$work/clusters.yaml"
    with_east_west_load released_gtm fleet apply -f "$work/clusters.yaml" --yes
    require_images "^$release_registry/.*:$(chart_version)$"
}

stage_release_purge() {
    local sites=(eu us)
    stage_purge
}
