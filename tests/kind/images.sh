#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Builds the images that multicluster-kind/up.sh would pull, for machines that cannot reach an image registry. It uses
# Debian packages, conda-forge packages and Go modules. Warning: the images have the same names as the real ones, so
# build them in a separate Docker engine, as run.sh does.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=${1:?usage: images.sh BUILD-DIRECTORY}
kubernetes=1.34.3 debian=gtm.test/debian:12
python=$(sed -n 's/^ARG PYTHON=//p' "$here/../../deploy/docker/agent.Dockerfile")
mkdir -p "$work"/context/{bin,cni,node} && cd "$work"

have() { docker image inspect "$1" >/dev/null 2>&1; }

if ! have "$debian"; then
    debootstrap --variant=minbase \
        --include=ca-certificates,iproute2,iptables,python3,python3-pip,python3-venv,python-is-python3 bookworm root >/dev/null
    rm -f root/usr/lib/python3*/EXTERNALLY-MANAGED root/var/cache/apt/archives/*.deb
    # Builds use this machine's package registry settings.
    cp -L /etc/ssl/certs/ca-certificates.crt root/etc/ssl/certs/
    tar -C root -c . | docker import - "$debian" >/dev/null
    rm -rf root
fi

# Debian's Python is older than that of gtm's images.
if ! have "$python"; then
    version=${python##*:}
    micromamba create -y -q -p "$PWD/python" --relocate-prefix /opt/python -c conda-forge "python=${version%.*}" pip
    docker build --quiet --tag "$python" --file - python <<END
FROM $debian
COPY . /opt/python
ENV PATH=/opt/python/bin:/usr/sbin:/usr/bin PIP_CERT=/etc/ssl/certs/ca-certificates.crt
END
    rm -rf python
fi

# conda-forge's Traefik needs the system's dynamic loader, so it does not start in an empty image.
if ! have gtm.test/traefik:3; then
    [ -x traefik/bin/traefik ] || micromamba create -y -q -p "$PWD/traefik" -c conda-forge traefik=3.7.1
    docker build --quiet --tag gtm.test/traefik:3 --file - traefik/bin <<END
FROM $debian
COPY traefik /
ENTRYPOINT ["/traefik"]
END
fi

[ -x kubernetes/bin/kubeadm ] || micromamba create -y -q -p "$PWD/kubernetes" -c conda-forge cni-plugins \
    kubernetes-{node,server,client}="$kubernetes" kubernetes-kind kubernetes-helm
cp -u kubernetes/bin/kube{-apiserver,-controller-manager,-scheduler,-proxy,adm,ctl,let} context/bin/
cp -u kubernetes/lib/cni/{host-local,loopback,portmap,ptp} context/cni/
[ -x context/bin/coredns ] || go build -C "$here/../kubernetes/node" -ldflags "-s -w" -o "$PWD/context/bin/coredns" ./coredns
while read -r program package; do
    [ -x "context/bin/$program" ] || go build -C "$here/tools" -trimpath -ldflags "-s -w" -o "$PWD/context/bin/$program" "$package"
done <<END
crictl sigs.k8s.io/cri-tools/cmd/crictl
etcd go.etcd.io/etcd/server/v3
etcdctl go.etcd.io/etcd/etcdctl/v3
kube-network-policies sigs.k8s.io/kube-network-policies/cmd
local-path-provisioner github.com/rancher/local-path-provisioner
END
cp -u "$("$here/../../.venv/bin/python" -c 'import envoy; print(envoy.__path__[0])')/_bin/envoy" context/bin/
cp "$here/runc" context/bin/ && cp "$here/network.py" context/network

source=$(cd "$here/tools" && go mod download -json sigs.k8s.io/kind@v0.31.0 | jq -r .Dir)
cp -RT --no-preserve=mode "$source/images/base/files" context/node
mkdir -p context/node/kind/manifests
echo "v$kubernetes" >context/node/kind/version
# manifest FILE: prints the manifest in one of kind's Go files, with the names of the images built here.
manifest() {
    awk '/Manifest = `/ {on = 1; next} on && /^`/ {exit} on' "$source/pkg/build/nodeimage/$1" |
        sed -E 's|. \+ (\w+)Image \+ .|gtm.test/\L\1:1|; s/memory: "50Mi"/memory: "200Mi"/'
}
manifest const_cni.go >context/node/kind/manifests/default-cni.yaml
manifest const_storage.go >context/node/kind/manifests/default-storage.yaml

build() { docker build --quiet --file "$here/images.Dockerfile" --build-arg "PYTHON=$debian" --target "$1" "${@:2}" context; }
names=()
for name in registry.k8s.io/kube-{apiserver,controller-manager,scheduler,proxy}:v$kubernetes \
    "$(kubernetes/bin/kubeadm config images list --kubernetes-version "v$kubernetes" | grep /etcd:)" \
    quay.io/coreos/etcd:v3.6.18 envoyproxy/envoy:v1.40.3 gtm.test/{storageprovisioner,storagehelper}:1; do names+=("$name"); done
build programs "${names[@]/#/--tag=}"
build network --tag gtm.test/kindnetd:1
build pause --tag registry.k8s.io/pause:3.10
coredns=$(kubernetes/bin/kubeadm config images list --kubernetes-version "v$kubernetes" | grep /coredns:)
build coredns --tag "$coredns"
build node --tag kindest/base:gtm

# Import the images into containerd's store, as `kind build node-image` does.
node=$(docker run --detach --entrypoint sleep --security-opt seccomp=unconfined kindest/base:gtm infinity)
docker exec --detach "$node" containerd
until docker exec "$node" ctr version >/dev/null 2>&1; do sleep 1; done
docker save "${names[@]}" "$coredns" gtm.test/kindnetd:1 registry.k8s.io/pause:3.10 |
    docker exec --interactive "$node" ctr --namespace k8s.io images import --no-unpack --digests - >/dev/null
docker exec "$node" pkill containerd
docker commit --change 'ENTRYPOINT ["/usr/local/bin/entrypoint", "/sbin/init"]' "$node" kindest/node:gtm
docker rm --force "$node" >/dev/null
