#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Builds CloudNativePG from its Go module and a PostgreSQL image from Debian's packages, for machines that cannot reach an
# image registry. It leaves the operator's manifest in BUILD-DIRECTORY/cloudnative-pg/operator.yaml.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=${1:?usage: images.sh BUILD-DIRECTORY}/cloudnative-pg
version=1.30.2 checksum=h1:l/7my8Oz98KxP/lXd0RHSfXLhaQH0avJeKiMIK151iM=
operator=gtm.test/cloudnative-pg:$version base=gtm.test/debian:12
mkdir -p "$work/context" && cd "$work"

have() { docker image inspect "$1" >/dev/null 2>&1; }

have "$base" || base=docker.io/library/debian:12-slim
have gtm.test/postgresql:15 ||
    docker build --quiet --build-arg "BASE=$base" --tag gtm.test/postgresql:15 - <"$here/postgresql.Dockerfile"

source=$(go mod download -json "github.com/cloudnative-pg/cloudnative-pg@v$version" |
    jq -er --arg sum "$checksum" 'if .Sum == $sum then .Dir else error(.Error // "wrong checksum") end')
if ! have "$operator"; then
    # Optimization would only lengthen the build.
    CGO_ENABLED=0 GOTOOLCHAIN=local go build -C "$source" -gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w' \
        -o "$PWD/context/manager" ./cmd/manager
    program=operator/manager_$(go env GOARCH)
    mkdir -p root/operator
    ln -f context/manager "root/$program"
    ln -sf "$program" root/manager
    tar -C root -c . | docker import --change 'USER 65532:65532' --change 'WORKDIR /' - "$operator"
fi

install -m 644 "$source/releases/cnpg-$version.yaml" release.yaml
sed "s|OPERATOR-IMAGE|$operator|" "$here/operator_kustomization.yaml" >kustomization.yaml
kubectl kustomize . >operator.yaml
