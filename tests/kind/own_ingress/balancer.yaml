# SPDX-License-Identifier: Apache-2.0
# A second Traefik, outside the cluster, in place of a cloud's HTTP load balancer. It responds 503 while its target is unhealthy.
http:
  routers:
    all: {rule: "PathPrefix(`/`)", service: cluster}
  services:
    cluster:
      loadBalancer:
        servers: [{url: "http://NODE_ADDRESS:30080"}]
        healthCheck: {path: /ping, interval: 1s, timeout: 5s}
