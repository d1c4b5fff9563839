# SPDX-License-Identifier: Apache-2.0
# Only one cluster's database gets connections. The front end and the API need no GlobalService.
apiVersion: gtm.internal/v1alpha1
kind: GlobalService
metadata: {namespace: bookstore, name: db}
spec:
  ports: [{name: tcp, port: 6379, protocol: TCP}]
  routing: {singleActive: manual}
