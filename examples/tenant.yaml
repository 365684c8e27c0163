# yaml-language-server: $schema=../schema/ananta-v1.schema.json
# A tenant with twice the usual share of overloaded MUXes and contested SNAT ports, and a security group of its own.
#
#   npx ananta apply -f examples/tenant.yaml
#   npx ananta explain tenant.spec
apiVersion: ananta/v1
kind: Tenant
metadata:
  name: shop
spec:
  weight: 2
  # DIPs lie in here, and flows between them keep their source address.
  addressSpaces:
    - 10.1.0.0/16
  maxVips: 64
  maxRulesPerVip: 200
---
apiVersion: ananta/v1
kind: SecurityGroup
metadata:
  name: web
  tenant: shop
spec:
  rules:
    - direction: in
      priority: 100
      action: allow
      protocol: tcp
      ports: [80, 443]
      peer: 0.0.0.0/0
    # Without this rule the hosts' own health checks are denied too.
    - direction: in
      priority: 200
      action: allow
      protocol: all
      peer: probe
    - direction: out
      priority: 100
      action: allow
      protocol: all
      peer: 0.0.0.0/0
