# Backends that cannot run the Host Agent. Servers of the site carry their connections.
apiVersion: ananta/v1
kind: Tenant
metadata: { name: erp }
spec:
  agentlessNetworks: [10.20.0.0/24] # only an operator of the site can change this list
---
apiVersion: ananta/v1
kind: BackendPool
metadata: { name: windows, tenant: erp }
spec:
  members:
    - { dip: 10.20.0.21, agentless: true } # it sees a carrier's address instead of the client's
    - { dip: 10.20.0.22, agentless: true }
  carriers: [lb1, lb2] # left out: up to 3 servers
  probe: { protocol: tcp, intervalSeconds: 1, timeoutSeconds: 1 }
---
apiVersion: ananta/v1
kind: Vip
metadata: { name: erp, tenant: erp }
spec:
  address: 203.0.113.62
  rules:
    - { name: https, protocol: tcp, port: 443, pool: windows }
