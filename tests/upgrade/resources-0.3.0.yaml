# SPDX-License-Identifier: Apache-2.0
# A zone that allows transfers has a serial of its own.
apiVersion: gtm.internal/v1alpha1
kind: DnsZone
metadata: {name: transferred}
spec:
  origin: transferred.example.com
  soa: {mname: ns1.example.com, rname: hostmaster.example.com}
  ns: [ns1.example.com]
  transfer: {allow: [{address: 127.0.0.0/8}]}
