title: Move the shop to its standby and back
description: Needs the RecoveryPlan shop/shop. The drill fails if an outage exceeds the plan's objective.
steady-state-hypothesis:
  probes:
    - {name: shop/db is served, tolerance: true, misses: 3, provider: {type: gtm, service: shop/db}}
method:
  - {name: run the recovery plan, provider: {type: gtm, fault: recovery, plan: shop/shop}}
phases:
  - {hold: 10s}
