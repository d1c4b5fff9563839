# The other witnesses cannot reach ap.
witnesses/eu/heartbeat: {round: 20, connected_round: 20}
witnesses/eu/vantage/ap:
  gateways: {ap-gw: {ingress: false, public: false, changed_round: 10}}
witnesses/us/heartbeat: {round: 20, connected_round: 20}
witnesses/us/vantage/ap:
  gateways: {ap-gw: {ingress: false, public: false, changed_round: 10}}
witnesses/manager-1/heartbeat: {roles: [manager], round: 20, connected_round: 20}
witnesses/manager-1/vantage/ap:
  gateways: {ap-gw: {ingress: false, public: false, changed_round: 10}}
