#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Builds the images that the conformance suites would pull, under the same names. It needs the base image of ../images.sh.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
context=$(realpath "${1:?usage: images.sh BUILD-DIRECTORY BASE-IMAGE}")/conformance/context
python=${2:?name the base image}
mkdir -p "$context"

go build -C "$here/echo" -buildvcs=false -ldflags "-s -w" -o "$context/" tool
istio=$(go list -C "$here/echo" -m -f '{{.Dir}}' istio.io/istio)
install -m 644 "$istio"/tests/testdata/certs/dns/{cert-chain,key}.pem "$context"

build() { docker build --build-arg "PYTHON=$python" --quiet --file "$here/images.Dockerfile" --target "$@" "$context"; }
build echo --label gtm.test/suite=mesh --tag registry.k8s.io/gateway-api/conformance/echo-advanced:v0.1.0
build network-tools --label gtm.test/suite=mcs --tag alpine/socat:1.7.4.4 --tag nicolaka/netshoot:v0.15
