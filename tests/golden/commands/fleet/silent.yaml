# The agent of ap stops, and most endpoints in eu fail.
witnesses/ap/heartbeat: null
clusters/eu/services/shop/web:
  localities:
  - {locality: {region: eu, zone: a}, total: 4, healthy: 1}
  served: {ingress: [eu-gw], public: [eu-gw]}
  failing: [{address: 10.0.0.4, port: 8080, reason: "readiness: 503"}]
ledger/ap: {silent: {at: 1800000680, rounds: {eu: 5, us: 5, manager-1: 5}}}
