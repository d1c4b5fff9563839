# One service loses its first site, and another loses both.
witnesses/local/heartbeat: {roles: [manager, dns], round: 5, connected_round: 5}
witnesses/local/targets/shop/site:
  targets:
    192.0.2.21: {192.0.2.21: {healthy: false, reason: status 503}}
    192.0.2.22: {192.0.2.22: {healthy: false, reason: status 503}}
    192.0.2.31: {192.0.2.31: {healthy: true}}
witnesses/local/targets/shop/api:
  targets:
    192.0.2.23: {192.0.2.23: {healthy: false, reason: connection refused}}
    192.0.2.33: {192.0.2.33: {healthy: false, reason: connection refused}}
