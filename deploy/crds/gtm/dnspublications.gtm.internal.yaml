# SPDX-License-Identifier: Apache-2.0
# Written by `make reference` from gtm/model/document.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: dnspublications.gtm.internal
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: gtm.internal
  scope: Cluster
  names:
    kind: DnsPublication
    listKind: DnsPublicationList
    plural: dnspublications
    singular: dnspublication
    categories:
    - gtm
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Zone
      type: string
      jsonPath: .spec.zone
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
            description: Publishes the hosts of one zone to Route 53 or Cloudflare, through RFC 2136 dynamic updates, or through
              external-dns. Set exactly one of `route53`, `cloudflare`, `rfc2136` and `dnsEndpoint`.
            type: object
            required:
            - zone
            - owner
            properties:
              zone:
                description: Name of the external zone. Service hosts at or below this name are published.
                type: string
                pattern: ^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?\.)+[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                maxLength: 253
              owner:
                description: Owner ID, unique among all writers to the zone. It is stored in a TXT record for each name. gtm
                  never changes names that have another owner.
                type: string
                pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              rfc2136:
                description: Publish with dynamic updates.
                type: object
                required:
                - server
                properties:
                  server:
                    description: '`host:port` of the zone''s primary server.'
                    type: string
                    pattern: ^(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+):[0-9]{1,5}$
                  tsig:
                    description: TSIG key. Required unless the server is on a loopback address.
                    type: object
                    required:
                    - name
                    - secretFile
                    properties:
                      name:
                        description: Key name, as configured on the server.
                        type: string
                        pattern: ^([A-Za-z0-9_-]{1,63}\.)*[A-Za-z0-9_-]{1,63}$
                        maxLength: 253
                      algorithm:
                        description: 'Algorithm of the key. Default: hmac-sha256.'
                        type: string
                        enum:
                        - hmac-sha256
                        - hmac-sha384
                        - hmac-sha512
                        - hmac-sha224
                        - hmac-sha1
                      secretFile:
                        description: 'Path of the secret on every manager: base64 on the first line, or `tsig-keygen` output.
                          The file is read again on each use.'
                        type: string
                        pattern: ^/
                        maxLength: 4096
                  timeout:
                    description: 'Timeout of one exchange with the server. Default: 5s.'
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  takeoverAfter:
                    description: How long a standby `gtm up` node, or a manager without a quorum, waits for a renewal of the
                      lease in the zone before it acquires the lease. The holder renews it four times in this period. The
                      default is 30s.
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
              dnsEndpoint:
                description: Publish DNSEndpoint objects for external-dns.
                type: object
                properties:
                  folder:
                    description: Directory on the managers that gets one file for each object. gtm changes only its own files.
                    type: string
                    pattern: ^/
                    maxLength: 4096
                  kubernetes:
                    description: Write and delete the objects through the Kubernetes API. gtm changes only its own objects.
                    type: object
                    properties:
                      kubeconfig:
                        description: Path of a kubeconfig on every manager. It is read again for each update, so credentials
                          can rotate.
                        type: string
                        pattern: ^/
                        maxLength: 4096
                      context:
                        description: Context in the kubeconfig. The default is its current context.
                        type: string
                        maxLength: 1024
                        minLength: 1
                  namespace:
                    description: 'Namespace of the objects. Default: default.'
                    type: string
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  labels:
                    description: Labels of the objects, for external-dns's `--label-filter`.
                    type: object
                    additionalProperties:
                      type: string
                  weights:
                    description: '`aws`: one endpoint for each cluster, with its percentage as `aws/weight`, for Route 53.
                      A cluster without traffic has weight 0. `none`: one unweighted endpoint for each address family. Default:
                      aws.'
                    type: string
                    enum:
                    - aws
                    - none
              route53:
                description: Publish weighted records to Amazon Route 53. Needs the `route53` extra.
                type: object
                properties:
                  timeout:
                    description: 'Timeout of one API request. Default: 10s.'
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  takeoverAfter:
                    description: 'How long a standby `gtm up` node, or a manager without a quorum, waits for a renewal of
                      the lease in the zone before it acquires the lease. The holder renews it four times in this period.
                      Default: 1m.'
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  hostedZoneId:
                    description: ID of the hosted zone. Required if the account has several zones of this name.
                    type: string
                    pattern: ^[A-Z0-9]{1,32}$
                  credentialsFile:
                    description: Path of a file with access keys in the format of `~/.aws/credentials`, on every manager.
                      It is read again for each request. The default is the environment, `~/.aws`, then the machine's role.
                    type: string
                    pattern: ^/
                    maxLength: 4096
                  profile:
                    description: Profile in the AWS credentials or configuration file.
                    type: string
                    maxLength: 256
                    minLength: 1
              cloudflare:
                description: Publish to Cloudflare. Needs the `cloudflare` extra.
                type: object
                properties:
                  timeout:
                    description: 'Timeout of one API request. Default: 10s.'
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  takeoverAfter:
                    description: 'How long a standby `gtm up` node, or a manager without a quorum, waits for a renewal of
                      the lease in the zone before it acquires the lease. The holder renews it four times in this period.
                      Default: 1m.'
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  tokenFile:
                    description: Path of a file with the API token, on every manager. It is read again for each request.
                    type: string
                    pattern: ^/
                    maxLength: 4096
              clusterHosts:
                description: Publish the hosts of exported Ingresses and routes, without listing them in a GlobalService.
                  The default is the setting of the DnsZone with this origin, or else false.
                type: boolean
              namespaces:
                description: Namespaces whose hosts are published. The default is the setting of the DnsZone with this origin,
                  or else all namespaces.
                type: array
                minItems: 1
                items:
                  type: string
                  pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              servicePerHost:
                description: Whether the exported Ingresses and routes of a namespace form one service for each host, whatever
                  their names. The default is false.
                type: boolean
              defaultRouting:
                description: Routing of the exported Ingresses and routes in this zone that have no GlobalService. The `defaultRouting`
                  of a DnsZone with the same or a longer origin takes precedence.
                type: object
                properties:
                  strategy:
                    description: 'How traffic is split among the clusters in rotation. `nearest`: the nearest cluster. `zone`:
                      evenly within the caller''s zone, then its region, then everywhere. `spray`: evenly across all clusters.
                      `weighted`: by `weights`. `failover`: the first available cluster in `order`. `istioLocality`: Istio''s
                      locality failover by sub-zone, zone, region, then everywhere; the service''s DestinationRule supplies
                      the locality settings unless they are set here. Default: nearest.'
                    type: string
                    enum:
                    - nearest
                    - zone
                    - spray
                    - weighted
                    - failover
                    - istioLocality
                  localityFailover:
                    description: 'For `istioLocality`: maps each region to its preferred failover region (DestinationRule
                      `failover`).'
                    type: object
                    additionalProperties:
                      type: string
                  failoverPriority:
                    description: 'For `istioLocality`: labels that caller and cluster should share, most important first,
                      as `key` or `key=value` (DestinationRule `failoverPriority`). A cluster has the labels of its Cluster
                      resource plus `topology.istio.io/cluster`, `topology.istio.io/network` (by default the cluster name),
                      `topology.kubernetes.io/region`, `topology.kubernetes.io/zone` and `topology.istio.io/subzone`.'
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9][A-Za-z0-9._/-]*(=[A-Za-z0-9._-]*)?$
                      maxLength: 400
                  distribute:
                    description: 'For `istioLocality`: percentages by locality (DestinationRule `distribute`). Unlisted clusters
                      get no traffic, even as fallbacks, unless `localityFailover` or `failoverPriority` ranks them.'
                    type: array
                    items:
                      description: Traffic split for callers in one locality. A locality is `region`, `region/zone` or `region/zone/sub-zone`,
                        and its last part may be `*`.
                      type: object
                      required:
                      - from
                      - to
                      properties:
                        from:
                          description: Locality of the callers. The first matching entry applies.
                          type: string
                          pattern: ^(\*|[^*/]+(/[^*/]+)?(/\*|/[^*/]+)?)$
                          maxLength: 400
                        to:
                          description: Percentage of requests per locality, split among its clusters by endpoint count. The
                            sum must be 100.
                          type: object
                          minProperties: 1
                          additionalProperties:
                            type: integer
                            minimum: 1
                            maximum: 100
                  weights:
                    description: 'For `weighted` only: the weight of each cluster. A cluster with no weight or 0 is only a
                      fallback.'
                    type: object
                    additionalProperties:
                      type: integer
                      minimum: 0
                      maximum: 1000000
                  order:
                    description: 'For `failover`: the clusters in priority order. For other strategies: the order of fallbacks.'
                    type: array
                    items:
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  orderByLocality:
                    description: Maps a client locality or a region to its sites in priority order. The first one in rotation
                      gets that traffic, and an unlisted site never does. Other localities follow `strategy`, but never get
                      a site that is listed here and that `failover` omits from `order`, or `weighted` from `weights`.
                    type: object
                    additionalProperties:
                      type: array
                      items:
                        type: string
                        pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  maxFallbacks:
                    description: How many other clusters a gateway keeps as fallbacks. Each costs about 20 KiB in Envoy. The
                      default is 6.
                    type: integer
                    minimum: 1
                    maximum: 100
                  failback:
                    description: 'When a recovered cluster receives traffic again: immediately, manually, or after a delay.
                      Default: auto.'
                    x-kubernetes-preserve-unknown-fields: true
                  ramp:
                    description: How fast traffic returns to a recovered cluster.
                    type: object
                    properties:
                      step:
                        description: 'Fraction of the full share that each step adds or removes. Default: 10%.'
                        pattern: ^\s*\d+(\.\d+)?%\s*$
                        x-kubernetes-preserve-unknown-fields: true
                      every:
                        description: 'Time between two steps. Default: 5s.'
                        type: string
                        pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  dwell:
                    description: Minimum time that a cluster stays out of rotation, unless no other is in rotation. The default
                      is none.
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  changeBudget:
                    description: Limits how much traffic a new plan may move at once. By default there is no limit.
                    type: object
                    properties:
                      most:
                        description: 'Largest fraction of all traffic that moves in one step. Default: 10%.'
                        pattern: ^\s*\d+(\.\d+)?%\s*$
                        x-kubernetes-preserve-unknown-fields: true
                      every:
                        description: 'Time between two steps. Default: 30s.'
                        type: string
                        pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  minimumClusters:
                    description: Reject unforced overrides that would leave fewer clusters in rotation. The default is 1.
                    type: integer
                    minimum: 2
                    maximum: 1000
                  waitPeriod:
                    description: After an override on one cluster is set or ends, reject unforced overrides on other clusters
                      for this long. By default there is no wait.
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  policy:
                    description: Restrictions on where requests may be served, and the penalty for crossing regions.
                    type: object
                    properties:
                      allowedRegions:
                        description: Only clusters in these regions serve the service. The default is all regions.
                        type: array
                        items:
                          type: string
                          maxLength: 253
                          minLength: 1
                      forbiddenRegions:
                        description: Clusters in these regions never serve the service.
                        type: array
                        items:
                          type: string
                          maxLength: 253
                          minLength: 1
                      allowedClusters:
                        description: Only these clusters serve the service. The default is all clusters.
                        type: array
                        items:
                          type: string
                          pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                      forbiddenClusters:
                        description: These clusters never serve the service.
                        type: array
                        items:
                          type: string
                          pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                      residency:
                        description: 'Data residency: maps a caller''s region to the regions that may serve it. Other callers
                          are unrestricted.'
                        type: object
                        additionalProperties:
                          type: array
                          items:
                            type: string
                            maxLength: 253
                            minLength: 1
                      regionCrossing:
                        description: 'Extra round-trip time accepted to stay in the caller''s region. Values above 250ms act
                          like 250ms. Default: 0ms.'
                        type: string
                        pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  allDown:
                    description: 'What to do when no cluster is in rotation: use all clusters anyway (`failOpen`), return
                      an empty answer (`noData`), or return fixed addresses or a CNAME. Default: failOpen.'
                    x-kubernetes-preserve-unknown-fields: true
                  healthyThreshold:
                    description: Fraction of a cluster's endpoints or targets that must be healthy for it to keep its whole
                      share. Below that, its share shrinks in proportion. With 0, one is enough. The default is 0 for targets
                      and 71 % for the endpoints that agents report.
                    pattern: ^\s*\d+(\.\d+)?%\s*$
                    x-kubernetes-preserve-unknown-fields: true
                  withoutQuorum:
                    description: 'What a DNS node does when witnesses cannot vote: drop the targets that fail its own checks,
                      as long as another one passes (`localChecks`), or keep its answers (`hold`). The default is `localChecks`,
                      except for `failover` services without `targets`, which may have a single writer.'
                    type: string
                    enum:
                    - localChecks
                    - hold
                  grayFailure:
                    description: What to do about a cluster whose requests fail or are slow although its health checks pass.
                      The default is to raise an alert.
                    type: object
                    properties:
                      action:
                        description: '`alert` raises an alert. `shift` also lowers the cluster''s share in steps. `ignore`
                          does neither. Default: alert.'
                        type: string
                        enum:
                        - alert
                        - shift
                        - ignore
                      errorRate:
                        description: 'A cluster is impaired by errors only if more than this fraction of its requests fail.
                          Default: 5%.'
                        pattern: ^\s*\d+(\.\d+)?%\s*$
                        x-kubernetes-preserve-unknown-fields: true
                      latency:
                        description: 'A cluster is impaired by latency only if its 90th percentile is above this value. Default:
                          50ms.'
                        type: string
                        pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                      factor:
                        description: 'How many times worse than the other clusters'' the error rate or the latency must be.
                          Default: 3.0.'
                        type: number
                        minimum: 1.5
                        maximum: 1000
                      minRequests:
                        description: 'A cluster with fewer requests in its sample is never impaired. A sample covers at most
                          5 minutes. Default: 20.'
                        type: integer
                        minimum: 1
                        maximum: 1000000
                      trickle:
                        description: 'The fraction of its share that a shifted cluster keeps, so that its recovery can be
                          seen. Default: 5%.'
                        pattern: ^\s*\d+(\.\d+)?%\s*$
                        x-kubernetes-preserve-unknown-fields: true
                      maxImpaired:
                        description: 'No traffic shifts while more than this fraction of the clusters in rotation is impaired.
                          One impaired cluster is never too many. Default: 50%.'
                        pattern: ^\s*\d+(\.\d+)?%\s*$
                        x-kubernetes-preserve-unknown-fields: true
                      failureStatuses:
                        description: Further statuses that count as failures, such as `[401, 404]`, `[400-404]` or `[4xx]`.
                          A 5xx always counts. Signals from Prometheus have no statuses.
                        type: array
                        maxItems: 64
                        items:
                          x-kubernetes-preserve-unknown-fields: true
                  singleActive:
                    description: 'Send all traffic to one cluster: the one that `gtm switchover` names (`manual`), or whose
                      health check passes (`healthCheck`). With `leader`, gateways run that check, and the database must fence
                      itself.'
                    type: string
                    enum:
                    - manual
                    - healthCheck
                    - leader
              clientLocality:
                description: The client locality whose DNS answers are published. The default is the ClientMap's `default`,
                  or else `unlocated`, which gets all healthy sites.
                type: string
                pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              clusters:
                description: Clusters whose addresses are published. The default is all clusters.
                type: array
                items:
                  type: string
                  pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              leastShare:
                description: 'If the server does not support weights, omit clusters whose share is below this fraction of
                  the largest share. Such a server gives every address equal traffic. Default: 50%.'
                pattern: ^\s*\d+(\.\d+)?%\s*$
                x-kubernetes-preserve-unknown-fields: true
              maxAnswers:
                description: Maximum addresses per name and address family. The default is the service's `dns.maxAnswers`.
                type: integer
                minimum: 1
                maximum: 100
              ttl:
                description: TTL of the address records. The default is the TTL that gtm's own DNS servers currently return.
                type: string
                pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
              staticRecords:
                description: 'Also publish the static records of the `DnsZone` with this origin. Default: false.'
                type: boolean
              adopt:
                description: 'Adopt names that already have records but no owner. Default: false.'
                type: boolean
              registryLabel:
                description: 'Label that is prepended to a name to form the name of its owner record. Default: _gtm.'
                type: string
                pattern: ^_?[a-z0-9][a-z0-9-]{0,61}$
              recheck:
                description: 'How often gtm compares the server''s zone with the desired records and reverts outside changes.
                  Default: 5m.'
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
