# SPDX-License-Identifier: Apache-2.0
# A DNS node. List specific addresses in dns.listen: 0.0.0.0 and [::] can conflict with a local resolver.
name: eu-dns
etcd:
  endpoints: [etcd-1.example.com:2379, etcd-2.example.com:2379, etcd-3.example.com:2379]
  tls:
    ca: identity/dns/bundle.pem
    certificate: identity/dns/svid.pem
    key: identity/dns/key.pem
api: {listen: "0.0.0.0:8082"}
dns: {listen: ["192.0.2.10:53"], workers: 2}
state_dir: /var/lib/gtm/dns
identity: {dir: identity/dns}
log: {level: info, json: true}
