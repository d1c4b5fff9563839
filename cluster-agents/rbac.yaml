# SPDX-License-Identifier: Apache-2.0
# All permissions of an agent in its own cluster. The installation creates the service account and the bindings.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent
rules:
  # Exported Services, their load balancers and their endpoints. Only the metadata of pods is read, for policies and subsets.
  - apiGroups: [""]
    resources: [services, nodes, pods]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports]
    verbs: [list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports/status]
    verbs: [patch]
  # Namespaces whose label exports their Services.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # Events on objects that cannot be exported as requested, or whose hosts DNS does not serve.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
# Imports the exported services into this cluster. Without this role, set `imports: false` in agent.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent-imports
rules:
  # ServiceImports, in existing namespaces.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: [list, watch, create, update, delete]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports/status]
    verbs: [patch]
  # The Service without a selector, and its endpoints, through which callers reach an import.
  - apiGroups: [""]
    resources: [services]
    verbs: [create, update, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create, update, delete]
---
# Needed in the agents' namespace if several agents share a cluster (`lease` in agent.yaml).
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: gtm-agent
rules:
  # Leader election, which decides the agent that reports.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
  # The label by which the xDS Service finds the agent that reports.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
# For `hosts: [ingress]` in agent.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent-ingress
rules:
  # Hosts of exported Ingresses, only with `hosts: [ingress]`.
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
---
# For `hosts: [gateway]` in agent.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent-gateway
rules:
  # Hosts of exported routes of the Gateway API, only with `hosts: [gateway]`.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways, listenersets, httproutes, grpcroutes, tlsroutes]
    verbs: [list, watch]
  # The experimental form of ListenerSets, only with `hosts: [gateway]`.
  - apiGroups: [gateway.networking.x-k8s.io]
    resources: [xlistenersets]
    verbs: [list, watch]
---
# For `drills.allow` in agent.yaml. Bind it in all namespaces for kill-backend, or the gateways' for kill-gateway.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent-drills
rules:
  # Pods that a drill deletes, only with `kill-backend` or `kill-gateway` in `drills.allow`.
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
---
# For `sidecars` in agent.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent-sidecars
rules:
  # Reviews of the sidecars' service account tokens, only with `sidecars`.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
---
# For `certificates` in agent.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-agent-certificates
rules:
  # References to certificates, only with `certificates`.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways, referencegrants]
    verbs: [list, watch]
---
# Needed in each namespace that `certificates` lists. You can narrow it with `resourceNames`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: gtm-agent-certificates
rules:
  # Certificates of public hosts, only in the namespaces that `certificates` lists.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
---
# A namespace opts in to recovery hooks with a RoleBinding. A ClusterRoleBinding disables all hooks.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: gtm-hook-runner
rules:
  # Recovery hooks, only in namespaces that bind `gtm-hook-runner`.
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, list, watch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
