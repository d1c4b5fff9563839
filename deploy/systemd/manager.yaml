# SPDX-License-Identifier: Apache-2.0
# The manager of site `eu`. docs/reference/settings/manager.md lists all settings. Validate with `gtm config check`.
name: eu-manager
etcd:
  endpoints: [etcd-1.example.com:2379, etcd-2.example.com:2379, etcd-3.example.com:2379]
  tls:
    ca: identity/manager/bundle.pem
    certificate: identity/manager/svid.pem
    key: identity/manager/key.pem
xds: {listen: "0.0.0.0:18000"}
api: {listen: "0.0.0.0:8080"}
state_dir: /var/lib/gtm/manager
identity: {dir: identity/manager}
log: {level: info, json: true}
