# SPDX-License-Identifier: Apache-2.0
domain: gtm.example.com
zone: apps.example.com
namespace: traffic
images: {manager: registry.example.com/gtm-manager, agent: registry.example.com/gtm-cluster-agent, tag: "0.3.0"}
values:
  manager: {dns: {replicas: 1}}
clusters:
  - {name: eu, region: eu-west, context: eu, coordinates: {latitude: 50.1, longitude: 8.7}}
  - {name: us, region: us-east, context: us, etcd_member: false}
  - {name: ap, region: ap-south, context: ap, control_plane: false, values: {agent: {gateway: {replicas: 3}}}}
