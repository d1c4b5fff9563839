# SPDX-License-Identifier: Apache-2.0
# Exports the CloudNativePG Cluster `db` as the service `db`. Apply its single-active GlobalService first.
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {cnpg.io/cluster: db, cnpg.io/instanceRole: primary}
  ports: [{name: postgres, port: 5432, appProtocol: tcp}]
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: {name: db}
