# SPDX-License-Identifier: Apache-2.0
# A manager. docs/reference/settings/manager.md lists all settings. Validate with `gtm config check`.
name: manager-1
etcd:
  endpoints: [etcd-1.example.com:2379, etcd-2.example.com:2379, etcd-3.example.com:2379]
  tls:
    ca: identity/bundle.pem
    certificate: identity/svid.pem
    key: identity/key.pem
xds: {listen: "0.0.0.0:18000"}
api: {listen: "0.0.0.0:8080"}
state_dir: /var/lib/gtm/manager
identity: {dir: identity}
log: {level: info, json: true}
