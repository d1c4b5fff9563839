# SPDX-License-Identifier: Apache-2.0
# The services that this cluster exports. The agent reloads this file when it changes.
services:
  - namespace: shop
    name: web
    port: 80
    probe: {http: /healthz, interval: 1s, timeout: 500ms, rise: 3, fall: 2}
    endpoints:
      - {address: 192.0.2.10, port: 9000, zone: a, labels: {version: v1}}
