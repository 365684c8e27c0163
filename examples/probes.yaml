# Health checks for common services (docs/reference/health-checks.md). They need feature level 9.
#
# Only the primary of Redis is up.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: probes-redis
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
  allDown: reject
  probe:
    protocol: tcp
    port: 6379
    sendText: "INFO replication\r\nQUIT\r\n"
    expectText: "role:master"
---
# The gRPC health protocol. The other ports of the pool's rules must be open, too.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: probes-grpc
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
  probe:
    protocol: grpc
    port: 50051
    service: shop.Cart
    allPorts: true
---
# A name server that has loaded its zone.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: probes-dns
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
  probe:
    protocol: dns
    port: 53
    query: example.com
    queryType: SOA
---
# A command that the settings of each host define under probeCommands.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: probes-command
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
  probe:
    protocol: command
    command: is-primary
