# SPDX-License-Identifier: Apache-2.0
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {namespace: payments, name: db}
spec:
  host: db
  trafficPolicy:
    tls: {mode: DISABLE}
