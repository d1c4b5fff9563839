# Every check passes.
witnesses/local/heartbeat: {roles: [manager, dns], round: 5, connected_round: 5}
witnesses/local/targets/shop/site:
  targets:
    192.0.2.21: {192.0.2.21: {healthy: true}}
    192.0.2.22: {192.0.2.22: {healthy: true}}
    192.0.2.31: {192.0.2.31: {healthy: true}}
witnesses/local/targets/shop/api:
  targets:
    192.0.2.23: {192.0.2.23: {healthy: true}}
    192.0.2.33: {192.0.2.33: {healthy: true}}
