# SPDX-License-Identifier: Apache-2.0
# Written by `make reference` from gtm/model/document.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: rollouts.gtm.internal
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: gtm.internal
  scope: Namespaced
  names:
    kind: Rollout
    listKind: RolloutList
    plural: rollouts
    singular: rollout
    categories:
    - gtm
    shortNames:
    - gtmrollout
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Service
      type: string
      jsonPath: .spec.service
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Wave
      type: string
      jsonPath: .status.wave
    - name: Step
      type: string
      jsonPath: .status.step
    - name: Weight
      type: string
      jsonPath: .status.weight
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
            description: The versions, the steps and the checks. Set either `subsets` or `clusters`.
            type: object
            required:
            - service
            properties:
              service:
                description: Name of the GlobalService, in the Rollout's namespace.
                type: string
                pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              subsets:
                description: Move the traffic from one subset to another.
                type: object
                required:
                - from
                - to
                properties:
                  from:
                    description: The subset that serves the traffic before the rollout.
                    type: string
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  to:
                    description: The subset to which the traffic moves.
                    type: string
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              clusters:
                description: Move the traffic from one set of clusters to another, in DNS and gateways.
                type: object
                required:
                - from
                - to
                properties:
                  from:
                    description: The clusters that serve the traffic before the rollout.
                    type: array
                    maxItems: 1000
                    minItems: 1
                    items:
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                  to:
                    description: The clusters to which the traffic moves.
                    type: array
                    maxItems: 1000
                    minItems: 1
                    items:
                      type: string
                      pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
              waves:
                description: With `subsets`, the order of the clusters. Clusters that no wave names form a last wave.
                type: array
                maxItems: 100
                items:
                  description: Clusters whose gateways go through the steps together.
                  type: object
                  required:
                  - clusters
                  properties:
                    clusters:
                      description: Names of the clusters.
                      type: array
                      maxItems: 1000
                      minItems: 1
                      items:
                        type: string
                        pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                    approval:
                      description: 'Wait for `gtm rollout promote` after the wave''s last step. Default: false.'
                      type: boolean
              steps:
                description: The steps of each wave. Weights must increase and end at 100. The default is 5, 25, 50 and 100.
                type: array
                maxItems: 50
                minItems: 2
                items:
                  description: One traffic split, and how long it is observed.
                  type: object
                  required:
                  - weight
                  properties:
                    weight:
                      description: Percent of the traffic that the new version gets.
                      type: integer
                      minimum: 1
                      maximum: 100
                    bake:
                      description: 'How long the step lasts at least. Time without data does not count. Default: 5m.'
                      type: string
                      pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                    approval:
                      description: 'Wait for `gtm rollout promote` after the step has passed its checks. Default: false.'
                      type: boolean
              checks:
                description: How much worse than the old version the new version may be.
                type: object
                properties:
                  minRequests:
                    description: 'Requests that the new version must serve in each step. Default: 100.'
                    type: integer
                    minimum: 1
                    maximum: 1000000000
                  maxSuccessRateDrop:
                    description: 'How far the success rate may be below the old version''s, in percentage points. Default:
                      1%.'
                    pattern: ^\s*\d+(\.\d+)?%\s*$
                    x-kubernetes-preserve-unknown-fields: true
                  latencyPercentile:
                    description: 'The percentile at which latency is compared. Default: 95.'
                    type: integer
                    minimum: 50
                    maximum: 99
                  maxLatencyRatio:
                    description: 'Latency may be this many times the old version''s. Default: 2.0.'
                    type: number
                    minimum: 1
                    maximum: 1000
                  latencyTolerance:
                    description: 'An increase in latency up to this much always passes. Default: 25ms.'
                    type: string
                    pattern: ^\s*(0|(?:(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h|d))+)\s*$
                  ignoreStatuses:
                    description: Statuses that do not count as failures, such as `[404, 429]`, `[405-499]` or `[4xx]`. All
                      other 4xx and 5xx statuses count.
                    type: array
                    maxItems: 64
                    items:
                      x-kubernetes-preserve-unknown-fields: true
          status:
            description: Observed state of the Rollout and its latest run.
            type: object
            properties:
              conditions:
                description: '`Accepted`, `Ready` and `Stalled`, and `Succeeded`, which is Unknown until the run ends.'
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
              phase:
                description: not-started, pending, progressing, paused, awaiting-approval, succeeded, rolled-back or aborted.
                type: string
              message:
                description: The reason for the phase.
                type: string
              trigger:
                description: The last value of the annotation gtm.internal/start that started a run.
                type: string
              runId:
                description: Identifies the run.
                type: string
              wave:
                description: The current wave and the number of waves.
                type: string
              step:
                description: The current step and the number of steps.
                type: string
              weight:
                description: The share of the current wave's traffic that the rollout assigns to the new version.
                type: string
              observedGeneration:
                description: 'The generation of the object that this status describes, or -1 until gtm has seen the object.
                  Default: -1.'
                type: integer
            default:
              observedGeneration: -1
