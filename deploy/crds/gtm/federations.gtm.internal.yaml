# SPDX-License-Identifier: Apache-2.0
# Written by `make reference` from gtm/model/document.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: federations.gtm.internal
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: gtm.internal
  scope: Cluster
  names:
    kind: Federation
    listKind: FederationList
    plural: federations
    singular: federation
    categories:
    - gtm
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Trust domain
      type: string
      jsonPath: .spec.trustDomain
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      priority: 1
    - name: Why
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
            properties:
              name:
                type: string
                maxLength: 63
                pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
          spec:
            description: A partner's trust domain. `inbound` allows calls from the partner and `outbound` allows calls to
              it. With neither, gtm only stores the partner's trust bundle.
            type: object
            required:
            - trustDomain
            properties:
              trustDomain:
                description: The partner's trust domain. If the partner runs gtm, this is the trust domain of one cluster.
                type: string
                pattern: ^[a-z0-9._-]{1,255}$
              bundleEndpoint:
                description: Endpoint from which the trust bundle is fetched. Without it, `bundle` is used until you change
                  it.
                type: object
                required:
                - url
                - profile
                properties:
                  url:
                    description: An https URL without user or password.
                    type: string
                    maxLength: 2048
                  profile:
                    description: '`https_web`: the server has a publicly trusted certificate. `https_spiffe`: the server presents
                      the X509-SVID of `spiffeId`.'
                    type: string
                    enum:
                    - https_web
                    - https_spiffe
                  spiffeId:
                    description: SPIFFE ID of the endpoint. Required with `https_spiffe`, and not allowed otherwise.
                    type: string
                    pattern: ^spiffe://[a-z0-9._-]{1,255}(/[A-Za-z0-9._-]+)+$
                    maxLength: 2048
                  followRedirects:
                    description: 'Follow up to three redirects, each under the same profile. Redirects are not cached. Default:
                      true.'
                    type: boolean
              bundle:
                description: The partner's SPIFFE bundle, or its CA certificates as PEM. With `https_spiffe`, it authenticates
                  the first fetch, and the last fetched bundle authenticates later ones. Changing it replaces the stored one.
                type: string
                maxLength: 1048576
              inbound:
                description: Partner callers and the local services that they may call. They get each service's first port.
                  The annotation `gtm.internal/shared-ports` lists further ports, as in `shop/orders:9090,shop/cart:8081`.
                type: array
                items:
                  description: Grants partner callers access to local services. Callers that are not listed are denied.
                  type: object
                  required:
                  - callers
                  properties:
                    callers:
                      description: Exact SPIFFE IDs of the callers, usually the partner's gateways.
                      type: array
                      minItems: 1
                      items:
                        type: string
                        pattern: ^spiffe://[a-z0-9._-]{1,255}(/[A-Za-z0-9._-]+)+$
                        maxLength: 2048
                    services:
                      description: Services, as `namespace/name`.
                      type: array
                      items:
                        type: string
                        pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?/[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                    namespaces:
                      description: Namespaces whose current and future services may all be called.
                      type: array
                      items:
                        type: string
                        pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              outbound:
                description: Partner services that local callers may reach.
                type: object
                required:
                - gateways
                - spiffeId
                - services
                properties:
                  gateways:
                    description: '`host:port` of the partner''s ingress listeners. Requests are balanced across them and retried
                      on another if one fails.'
                    type: array
                    maxItems: 100
                    minItems: 1
                    items:
                      type: string
                      pattern: ^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):[0-9]{1,5}$
                      maxLength: 261
                  spiffeId:
                    description: SPIFFE ID that all these gateways must present.
                    type: string
                    pattern: ^spiffe://[a-z0-9._-]{1,255}(/[A-Za-z0-9._-]+)+$
                    maxLength: 2048
                  services:
                    description: Services that the partner offers.
                    type: array
                    maxItems: 1000
                    minItems: 1
                    items:
                      description: A partner service. Local callers reach it at `<name>.<namespace>.<Federation's name>.global`.
                      type: object
                      required:
                      - namespace
                      - name
                      properties:
                        namespace:
                          description: Namespace of the service at the partner.
                          type: string
                          pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                        name:
                          description: Name of the service at the partner.
                          type: string
                          pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                        host:
                          description: Authority that the partner's gateway expects. The default is `<name>.<namespace>.global`,
                            which gtm's gateways use.
                          type: string
                          pattern: ^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?\.)+[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                          maxLength: 253
                        furtherPorts:
                          description: Additional ports, reached as `<host>:<port>`. The partner must run gtm and share these
                            ports. Like the first port, they support only HTTP and gRPC.
                          type: array
                          maxItems: 100
                          items:
                            type: integer
                            minimum: 1
                            maximum: 65535
                        timeouts:
                          description: Timeouts of calls to this service.
                          type: object
                          properties:
                            request:
                              description: Time from the end of the request to the end of the response, for all attempts together.
                                By default there is no limit, so that downloads and streams can last.
                              type: string
                              pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                            idle:
                              description: How long a request or stream may go without a byte in either direction. The default
                                is 5 minutes.
                              type: string
                              pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  clusters:
                    description: Local clusters whose callers may reach the partner. The default is all clusters.
                    type: array
                    items:
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  serverName:
                    description: Server name (SNI) to send. The default is `<trust domain of the calling cluster>.federated.gtm.internal`,
                      which a gtm ingress uses to distinguish partners.
                    type: string
                    pattern: ^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?\.)+[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                    maxLength: 253
                  partner:
                    description: Name shared by the Federations of one partner's clusters. Calls to `<name>.<namespace>.<partner>.global`
                      fail over among those that list the service.
                    type: string
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  priority:
                    description: Failover order under a shared host, lowest first. Equal priorities share the calls. The default
                      is 0.
                    type: integer
                    minimum: 0
                    maximum: 100
              reconnect:
                description: 'Age at which connections in both directions are closed gracefully. Identities are verified only
                  when a connection opens. Default: 10m.'
                type: string
                pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
          status:
            description: Observed state of the resource.
            type: object
            properties:
              conditions:
                description: '`Accepted`, `Ready` and `Stalled`.'
                type: array
                items:
                  description: One condition, in the form of metav1.Condition.
                  type: object
                  required:
                  - type
                  - status
                  - reason
                  - message
                  - lastTransitionTime
                  properties:
                    type:
                      description: '`Accepted` means that this version is in effect. Deployment tools read `Ready` and `Stalled`.'
                      type: string
                    status:
                      description: Whether the condition is true.
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                    reason:
                      description: Machine-readable reason, in one word.
                      type: string
                    message:
                      description: Human-readable explanation.
                      type: string
                    lastTransitionTime:
                      description: When `status` last changed (RFC 3339).
                      type: string
                    observedGeneration:
                      description: 'The generation of the object that this condition describes. Default: 0.'
                      type: integer
              findings:
                description: Findings of `gtm analyze` for the resource.
                type: array
                maxItems: 20
                items:
                  type: string
              shares:
                description: 'For a GlobalService: each cluster''s share, on one line.'
                type: string
              healthy:
                description: 'For a GlobalService: healthy and total endpoints.'
                type: string
              agent:
                description: 'For a Cluster: whether its agent is sending heartbeats.'
                type: string
              clusters:
                description: 'For a GlobalService: the status of each cluster.'
                type: array
                items:
                  description: One cluster's share of a service's traffic.
                  type: object
                  required:
                  - name
                  - share
                  - healthy
                  - total
                  - reason
                  properties:
                    name:
                      description: The cluster.
                      type: string
                    share:
                      description: The cluster's share of traffic from all clients.
                      type: string
                    healthy:
                      description: Number of healthy endpoints.
                      type: integer
                    total:
                      description: Total number of endpoints.
                      type: integer
                    reason:
                      description: Why the cluster has this share.
                      type: string
              observedGeneration:
                description: 'The generation of the object that this status describes, or -1 until gtm has seen the object.
                  Default: -1.'
                type: integer
            default:
              observedGeneration: -1
