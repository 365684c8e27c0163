# How TCP connections find their member (docs/concepts/choosing-a-backend.md). It needs feature level 9.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: balancing
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
    # A small backend: half as many connections as each of the others, and never more than 200.
    - dip: 10.1.3.1
      weight: 50
      maxConnections: 200
  balance: leastConnections
  # A member that has come up gets its full share after half a minute.
  slowStartSeconds: 30
  # The default: a connection that its member does not take goes to another one.
  redispatch: true
  probe:
    protocol: tcp
    port: 8080
