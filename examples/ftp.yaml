# Passive FTP: one port for commands, and a range for data. Both must lead a client to the same backend.
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: ftp
spec:
  members:
    - dip: 10.1.0.1
    - dip: 10.1.0.2
  probe:
    protocol: tcp
---
apiVersion: ananta/v1
kind: Vip
metadata:
  name: ftp
spec:
  address: 203.0.113.27
  ping: false
  closedPorts: reject
  rules:
    - name: control
      protocol: tcp
      port: 21
      pool: ftp
      distribution: clientIp
    - name: data
      protocol: tcp
      port: 30000
      endPort: 30100
      pool: ftp
      distribution: clientIp
