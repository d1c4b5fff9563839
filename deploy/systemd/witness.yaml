# SPDX-License-Identifier: Apache-2.0
# The witness of a tie-breaker. It checks the other sites and votes, and serves neither agents nor DNS.
name: eu-witness
witness_only: true
etcd:
  endpoints: [etcd-1.example.com:2379, etcd-2.example.com:2379, etcd-3.example.com:2379]
  tls:
    ca: witness/bundle.pem
    certificate: witness/svid.pem
    key: witness/key.pem
api: {listen: "0.0.0.0:8083"}
state_dir: /var/lib/gtm/witness
identity: {dir: witness}
log: {level: info, json: true}
