hr/staff:
  hosts:
    domains:
    - staff.hr.global
    - staff.hr.svc.clusterset.local
  key: hr/staff
  ports:
  - number: 80
mail/outbox:
  hosts:
    domains:
    - outbox.mail.global
    - outbox.mail.svc.clusterset.local
  key: mail/outbox
  ports:
  - number: 80
pay/api:
  hosts:
    domains:
    - api.pay.global
    - api.pay.svc.clusterset.local
  key: pay/api
  ports:
  - http_routes:
    - hosts:
      - api.pay.global
      - api.pay.svc.clusterset.local
      rules:
      - direct_response:
          status: 418
        mesh_route:
          resource:
            kind: VirtualService
            name: api
            namespace: pay
        name: api/0
    number: 80
