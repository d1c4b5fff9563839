# A sidecar that is not injected has an outbound listener, and its service's inbound ports on one address.
kind: LocalGateway
extends: sidecar
show: [Pod]
pod:
  node: {service: web, inbound: 10.0.1.1}
