#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Creates three kind clusters on this machine (eu, us and ap), with gtm and a demo application. You can run it again.
# Needs Docker with about 8 GB of memory.
#
# By default, each cluster has one node and one replica of each part. GTM_ZONES="a b" adds a worker node for each zone,
# and a second replica. GTM_NODE_IMAGE replaces kind's default node image. GTM_INJECT=false leaves out the sidecars.
# GTM_COREDNS_IMAGE replaces the image that resolves .global and clusterset.local names.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=kind.sh
. "$here/kind.sh"

need docker "https://docs.docker.com/engine/install/"
need kind "https://kind.sigs.k8s.io/docs/user/quick-start/#installation"
need kubectl "https://kubernetes.io/docs/tasks/tools/"
need helm "https://helm.sh/docs/intro/install/"
need gtm "pip install . in this tree, in a virtual environment"
docker info >/dev/null 2>&1 || fail "Docker is not responding. Start it, or add your user to the docker group"
# The inotify instances of all nodes count against root's limit, which is 128 on many machines.
watchers=/proc/sys/fs/inotify/max_user_instances
if [ -n "${GTM_ZONES:-}" ] && [ -r "$watchers" ] && [ "$(<"$watchers")" -lt 256 ]; then
    fail "the inotify limit is too low for this many nodes. Run: sudo sysctl fs.inotify.max_user_instances=512"
fi

say "Preparing images"
build_images "$here/.." "$(image_tag)"
create_clusters
load_images "$(image_tag)"

say "Running gtm fleet apply -f $work/clusters.yaml"
apply_fleet 0 1 2

say "Installing the demo application"
deploy_application
if injects; then inject_application; fi
publish_application
if injects; then echo "  $here/bookstore.sh"; fi
lost="docker ps --quiet --all --filter name=^gtm-eu-"
say "To include the loss of the whole cluster eu in the demo, run:"
echo "  $here/demo.sh --kubeconfig ${configs[*]} --lose 'docker pause \$($lost)' --return 'docker unpause \$($lost)'"
