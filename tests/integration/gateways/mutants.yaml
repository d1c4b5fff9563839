# SPDX-License-Identifier: Apache-2.0
# Sound documents that act together, by name: `Kind/name: spec`, in namespace shop unless they name another.
# Beside them stands shop/web (HTTP, web.example.com).
service:
  GlobalService/api:
    hosts: [api.example.com]
    ports: [{name: http, port: 80, protocol: HTTP}, {name: tls, port: 443, protocol: TLS}]
    timeouts: {request: 10s, perTry: 1s, idle: 60s}
    passthrough: true
limits:
  GlobalService/api:
    ports: [{name: grpc, port: 80, protocol: GRPC}]
    timeouts: {request: 10s}
    rateLimits:
      sides: [egress, ingress]
      status: 429
      headers: {retry-after: "1"}
      rules:
        - {name: a, requests: 5, per: 1s, burst: 9, of: fleet, eachClient: {header: x-user}}
        - {name: b, requests: 5, match: {path: {prefix: /a}, methods: [GET], headers: {x-a: {exact: b}}}}
        - {name: c, requests: 5, match: {path: {regex: /a.*}}, eachClient: {address: true}}
matches:
  VirtualService/web:
    hosts: [web]
    http:
      - name: first
        match:
          - {name: m, uri: {prefix: /a}, ignoreUriCase: true, method: {exact: GET}, authority: {prefix: w}, port: 80}
          - uri: {regex: /b.*}
            headers: {x-a: {regex: b}, "@request.auth.claims.group": {exact: a}}
            withoutHeaders: {x-b: {prefix: c}}
            queryParams: {q: {exact: d}}
        rewrite: {uri: /c, authority: other.example.com}
        route: [{destination: {host: web, port: {number: 80}}}]
actions:
  VirtualService/web:
    hosts: [web]
    http:
      - route:
          - {destination: {host: web}, weight: 1, headers: {request: {set: {x-a: b}, remove: [x-c]}}}
          - {destination: {host: web.shop.global}, weight: 2}
        headers: {response: {add: {x-a: b}, remove: [x-c]}}
        timeout: 5s
        retries: {attempts: 2, perTryTimeout: 1s, retryOn: "5xx,409", backoff: 10ms}
        fault: {delay: {fixedDelay: 1s, percentage: {value: 1}}, abort: {grpcStatus: "14", percentage: {value: 1}}}
        mirrors: [{destination: {host: web}, percentage: {value: 5}}]
        corsPolicy: {allowOrigins: [{prefix: h}], allowOrigin: [a], allowMethods: [GET], allowHeaders: [x-a], maxAge: 1h}
answers:
  VirtualService/web:
    hosts: [web]
    http:
      - {match: [{uri: {exact: /a}}], redirect: {uri: /b, authority: a.example.com, port: 81, scheme: https}}
      - {match: [{uri: {prefix: /b}}], redirect: {prefixRewrite: /c, derivePort: FROM_REQUEST_PORT}}
      - directResponse: {status: 200, body: {string: hello}}
guarded-rewrites:
  VirtualService/web:
    hosts: [web]
    http:
      - {match: [{uri: {prefix: /a}}], rewrite: {uri: /b, authority: a.example.com}, route: [{destination: {host: web}}]}
      - rewrite: {uriRegexRewrite: {match: /(a), rewrite: '/b\1'}}
        headers: {request: {set: {x-a: b}}}
        route: [{destination: {host: web}}]
  AuthorizationPolicy/web:
    action: DENY
    rules: [{to: [{operation: {paths: [/b*]}}]}, {when: [{key: "request.headers[x-a]", values: [c]}]}]
gateway:
  Gateway/door:
    servers: [{port: {number: 80, protocol: HTTP}, hosts: ["*"]}]
  VirtualService/front:
    hosts: [front.example.com, "*.example.org"]
    gateways: [door, mesh]
    http: [{match: [{uri: {prefix: /a}}], delegate: {name: back}}]
  VirtualService/back:
    http: [{match: [{uri: {prefix: /a/b}}], route: [{destination: {host: web}}]}]
connections:
  GlobalService/db:
    hosts: [db.example.com]
    ports: [{name: tcp, port: 5432, protocol: TCP, gatewayPort: 15432}, {name: tls, port: 443, protocol: TLS}]
  VirtualService/db:
    hosts: [db, db.example.com]
    tcp:
      - match: [{destinationSubnets: [10.0.0.0/8], sourceSubnet: 10.0.0.0/8, port: 5432}]
        route: [{destination: {host: db}, weight: 1}]
    tls: [{match: [{sniHosts: [db.example.com], sourceSubnet: 10.0.0.0/8}], route: [{destination: {host: db}}]}]
  DestinationRule/db:
    host: db
    trafficPolicy: {connectionPool: {tcp: {maxConnectionDuration: 1h, idleTimeout: 1h}}}
  AuthorizationPolicy/db:
    rules: [{from: [{source: {principals: [a/b], ipBlocks: [10.0.0.0/8]}}]}]
pools:
  DestinationRule/web:
    host: web
    trafficPolicy:
      loadBalancer: {simple: LEAST_REQUEST, warmup: {duration: 10s, minimumPercent: 5, aggression: 2}}
      connectionPool:
        tcp: {maxConnections: 5, connectTimeout: 1s, maxConnectionDuration: 1h, tcpKeepalive: {probes: 3, time: 1m}}
        http:
          http2MaxRequests: 5
          maxRequestsPerConnection: 5
          idleTimeout: 1m
          h2UpgradePolicy: UPGRADE
          maxConcurrentStreams: 5
          http2KeepAlive: {interval: 10s, timeout: 5s}
      outlierDetection:
        consecutive5xxErrors: 5
        failurePercentageThreshold: 50
        outlierDetectionHttpErrorCodes: [500]
        interval: 1s
        baseEjectionTime: 1s
        maxEjectionPercent: 50
        minHealthPercent: 5
      retryBudget: {percent: 5, minRetryConcurrency: 5}
subsets:
  DestinationRule/web:
    host: web
    trafficPolicy:
      loadBalancer:
        consistentHash:
          httpCookie: {name: a, path: /, ttl: 1h, attributes: [{name: SameSite, value: Lax}]}
          ringHash: {minimumRingSize: 16}
    subsets: [{name: v1, labels: {version: v1}, trafficPolicy: {loadBalancer: {warmupDurationSecs: 1s}}}]
endpoints-tls:
  DestinationRule/web:
    host: web
    trafficPolicy:
      loadBalancer: {consistentHash: {httpHeaderName: x-a, maglev: {tableSize: 7}}}
      tls: {mode: SIMPLE, sni: web.example.com, subjectAltNames: [web.example.com]}
entries:
  ServiceEntry/static:
    hosts: [a.example.net]
    ports: [{number: 80, name: http, protocol: HTTP, targetPort: 81}, {number: 443, name: tls, protocol: TLS}]
    resolution: STATIC
    endpoints: [{address: 127.0.0.1, ports: {http: 82}, labels: {a: b}, weight: 2}]
  ServiceEntry/named:
    hosts: [b.example.net]
    ports: [{number: 15433, name: tcp, protocol: TCP}]
    resolution: DNS_ROUND_ROBIN
    endpoints: [{address: localhost, weight: 2}]
peers:
  PeerAuthentication/web:
    selector: {matchLabels: {app: web}}
    mtls: {mode: PERMISSIVE}
    portLevelMtls: {"80": {mode: DISABLE}}
access:
  AuthorizationPolicy/web:
    action: ALLOW
    rules:
      - from:
          - source: {principals: [a/b], requestPrincipals: [a/b], namespaces: [a], remoteIpBlocks: [10.0.0.0/8]}
          - source: {serviceAccounts: [a/b], notTrustDomains: [a]}
        to: [{operation: {hosts: [a.example.com], ports: ["80"], methods: [GET], paths: ["/a/{*}"]}}]
        when:
          - {key: "request.headers[x-a]", values: [a]}
          - {key: "request.auth.claims[a]", notValues: [a]}
          - {key: destination.port, values: ["80"]}
tokens:
  RequestAuthentication/web:
    jwtRules:
      - issuer: a
        audiences: [a]
        jwks: '{"keys": [{"kty": "oct", "alg": "HS256", "k": "c2VjcmV0"}]}'
        fromHeaders: [{name: x-token, prefix: "Bearer "}]
        fromParams: [token]
        fromCookies: [token]
        outputPayloadToHeader: x-payload
        outputClaimToHeaders: [{header: x-sub, claim: sub}]
        spaceDelimitedClaims: [roles]
      - {issuer: b, jwksUri: "https://localhost:1/keys", timeout: 1s}
logs:
  TelemetryProviders//mesh:
    extensionProviders:
      - {name: file, envoyFileAccessLog: {logFormat: {text: "%PROTOCOL%"}}}
      - {name: json, envoyFileAccessLog: {logFormat: {labels: {a: "%REQ(x-a)%"}}}}
      - {name: otel, envoyOtelAls: {service: 127.0.0.1, port: 1, logName: a, logFormat: {labels: {a: b}}}}
  Telemetry/web:
    accessLogging: [{providers: [{name: file}, {name: json}, {name: otel}], filter: {expression: "request.path == 'a'"}}]
metrics:
  Telemetry/web:
    metrics:
      - providers: [{name: prometheus}]
        overrides: [{match: {metric: REQUEST_COUNT}, tagOverrides: {a: {value: "request.headers['a']"}}}]
spans:
  TelemetryProviders//mesh:
    extensionProviders:
      - name: otel
        opentelemetry:
          service: 127.0.0.1
          port: 1
          maxTagLength: 5
          http: {path: /a, timeout: 1s, headers: [{name: x-a, value: b}]}
  Telemetry/istio-system/all:
    tracing:
      - providers: [{name: otel}]
        randomSamplingPercentage: 5
        customTags:
          a: {literal: {value: a}}
          b: {environment: {name: A, defaultValue: a}}
          c: {header: {name: x-a, defaultValue: a}}
zipkin:
  TelemetryProviders//mesh:
    extensionProviders: [{name: zipkin, zipkin: {service: 127.0.0.1, port: 1, path: /a}}]
    defaultProviders: {tracing: [zipkin]}
  Telemetry/istio-system/all:
    tracing: [{randomSamplingPercentage: 5}]
quotas:
  memquota/handler:
    quotas:
      - name: count.quota.shop
        maxAmount: 5
        validDuration: 1s
        overrides: [{dimensions: {user: ann}, maxAmount: 2, validDuration: 2s}]
  quota/count:
    dimensions: {user: 'request.headers["x-a"] | "none"'}
  rule/count:
    match: match(request.headers["x-b"], "a*") && request.path.startsWith("/a")
    actions: [{handler: handler.memquota, instances: [count.quota]}]
  QuotaSpec/count:
    rules: [{match: [{clause: {'request.headers["x-c"]': {exact: a}}}], quotas: [{quota: count, charge: 2}]}]
  QuotaSpecBinding/count:
    services: [{name: web}]
    quotaSpecs: [{name: count}]
http-route:
  HTTPRoute/web:
    parentRefs: [{group: "", kind: Service, name: web, port: 80}]
    rules:
      - name: a
        matches:
          - path: {type: PathPrefix, value: /a}
            headers: [{type: RegularExpression, name: x-a, value: b}]
            queryParams: [{type: RegularExpression, name: q, value: b}]
        filters:
          - {type: URLRewrite, urlRewrite: {hostname: a.b, path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}}}
          - {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-a, value: b}], remove: [x-b]}}
          - {type: RequestMirror, requestMirror: {backendRef: {name: web}, fraction: {numerator: 1, denominator: 3}}}
          - {type: CORS, cors: {allowOrigins: ["https://*.example.com"], allowHeaders: [x-a], maxAge: 5}}
        backendRefs: [{name: web, port: 80, weight: 1}]
        timeouts: {request: 5s, backendRequest: 1s}
        retry: {codes: [500], attempts: 2, backoff: 10ms}
listeners:
  Gateway/door:
    listeners: [{name: a, port: 80, protocol: HTTP, hostname: "*.example.com"}]
  HTTPRoute/web:
    parentRefs: [{name: door, sectionName: a}]
    hostnames: [front.example.com]
    rules:
      - matches: [{path: {type: RegularExpression, value: /a.*}}]
        filters:
          - type: RequestRedirect
            requestRedirect: {scheme: https, hostname: a.b, path: {type: ReplaceFullPath, replaceFullPath: /b}}
      - backendRefs: [{name: web}]
grpc-route:
  GRPCRoute/web:
    parentRefs: [{group: "", kind: Service, name: web}]
    rules:
      - matches: [{method: {type: RegularExpression, service: a.B, method: C}}, {method: {method: D}}, {method: {service: e}}]
        backendRefs: [{name: web}]
connection-routes:
  GlobalService/db:
    hosts: [db.example.com]
    ports: [{name: tcp, port: 15432, protocol: TCP}, {name: tls, port: 443, protocol: TLS}]
  TCPRoute/db:
    parentRefs: [{group: "", kind: Service, name: db, port: 15432}]
    rules: [{backendRefs: [{name: db, port: 15432, weight: 1}, {name: none, weight: 1}]}]
  TLSRoute/db:
    parentRefs: [{name: door}]
    hostnames: [db.example.com]
    rules: [{backendRefs: [{name: db, port: 443, weight: 1}]}]
