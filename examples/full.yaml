# yaml-language-server: $schema=../schema/ananta-v1.schema.json
# Most fields of pools, VIPs and security groups. Many have their default value here, and may be left out.
#
#   npx ananta apply --dry-run -f examples/full.yaml
#   npx ananta explain vip.spec.rules
apiVersion: ananta/v1
kind: SecurityGroup
metadata:
  name: full-world
spec:
  rules:
    - direction: in
      priority: 100
      action: allow
      protocol: all
      peer: 0.0.0.0/0
---
# Backends with this group accept packets through a VIP with the group full-world, and health checks of their host.
apiVersion: ananta/v1
kind: SecurityGroup
metadata:
  name: full-machines
spec:
  rules:
    - direction: in
      priority: 100
      action: allow
      protocol: all
      peer: sg:full-world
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
---
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: full-pool
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
      port: 8081
      weight: 50
    # Serves when fewer than three quarters of the others are up.
    - dip: 10.1.3.1
      role: backup
      adminState: none
  maxMembers: 50
  failoverPercent: 75
  allDown: failOpen
  tcpOnDown: persist
  drainTimeoutSeconds: 300
  probe:
    protocol: http
    port: 8080
    intervalSeconds: 5
    timeoutSeconds: 3
    healthyThreshold: 2
    unhealthyThreshold: 2
    path: /health
    host: full.example
    expectedStatus: ["200-299"]
  securityGroups: [full-machines]
---
# The health check sends a datagram, which the service must answer.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: full-datagrams
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
  probe:
    protocol: udp
    # Bytes as hex digits: "ping", answered by what begins with "pong".
    send: "70696e67"
    expect: "706f6e67"
  securityGroups: [full-machines]
---
apiVersion: ananta/v1
kind: Vip
metadata:
  name: full
  labels:
    team: web
spec:
  address: 203.0.113.21
  scope: public
  adminState: up
  hairpin: snat
  securityGroups: [full-world]
  overload:
    action: blackhole
    restoreAfterSeconds: 300
  rules:
    - name: http
      protocol: tcp
      port: 80
      pool: full-pool
      backendPort: 8080
      distribution: fiveTuple
      idleSeconds: 240
      idleReset: true
      fastpath: true
    - name: dns
      protocol: tcp_udp
      port: 53
      pool: full-pool
      distribution: clientIp
      idleSeconds: 60
    # Packets keep the VIP as destination: the backends have it on their loopback interface.
    - name: media
      protocol: udp
      port: 5004
      pool: full-datagrams
      floatingIp: true
  # Port 50000 and up lead to one member each, whatever its health.
  inboundNat:
    - name: ssh
      protocol: tcp
      ports: 50000-50049
      pool: full-pool
      backendPort: 22
  outbound:
    pools: [full-pool]
    minPorts: 128
    maxPorts: 4096
    selection: spread
    udpMapping: addressPortDependent
    tcpIdleSeconds: 1200
    udpIdleSeconds: 120
    idleReset: true
    onExhaustion: reset
    queueSeconds: 3
