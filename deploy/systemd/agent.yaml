# SPDX-License-Identifier: Apache-2.0
# The agent of cluster `eu` with one gateway on the same machine. For HTTPS, see docs/gateways/listeners.md.
cluster: eu
etcd:
  endpoints: [etcd-1.example.com:2379, etcd-2.example.com:2379, etcd-3.example.com:2379]
  tls:
    ca: identity/control/bundle.pem
    certificate: identity/control/svid.pem
    key: identity/control/key.pem
managers: [manager-1.example.com:18000, manager-2.example.com:18000]
xds: {listen: "unix:/run/gtm/xds.sock"}
state_dir: /var/lib/gtm/agent
identity: {dir: identity}
sources: [{static: {path: services.yaml}}]
gateways:
  - {name: eu-gw-1, address: 192.0.2.10, egress: 9080, ingress: 15443, public: 80}
log: {level: info, json: true}
