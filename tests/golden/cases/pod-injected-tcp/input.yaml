# An injected pod presents its identity to a database that admits it.
kind: LocalGateway
extends: workload-identity-tcp-callers
show: [Pod]
pod:
  account: orders
  node: {intercept: ipv4, labels: app=orders}
  services:
    db: {clusterIPs: [10.96.0.2], ports: {5432: 5432}}
