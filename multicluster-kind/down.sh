#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Removes the three kind clusters that up.sh created, their kubeconfigs and the demo's keys. Images are kept.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=fleet.sh
. "$here/fleet.sh"
need kind "https://kind.sigs.k8s.io/docs/user/quick-start/#installation"
for site in "${sites[@]}"; do kind delete cluster --name "gtm-$site" --kubeconfig "$work/$site.kubeconfig"; done
saved_fleet=${XDG_STATE_HOME:-$HOME/.local/state}/gtm/current-fleet.json
if grep -qsF "$work/eu.kubeconfig" "$saved_fleet"; then rm "$saved_fleet"; fi
rm -rf "$work"
