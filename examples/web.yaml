# yaml-language-server: $schema=../schema/ananta-v1.schema.json
# A web service on 203.0.113.20: four of the site's backends behind one address.
#
#   npx ananta apply -f examples/web.yaml
#   npx ananta describe vip web
#   npx ananta scope tcp web 80
#   npx ananta flow explain tcp 198.51.100.10:40000 203.0.113.20:80
#   npx ananta delete -f examples/web.yaml
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: web-pool
spec:
  members:
    - dip: 10.1.1.1
    - dip: 10.1.2.1
    - dip: 10.1.3.1
    # Gets half as many new connections as the others.
    - dip: 10.1.3.2
      weight: 50
---
apiVersion: ananta/v1
kind: Vip
metadata:
  name: web
  labels:
    team: web
spec:
  address: 203.0.113.20
  rules:
    - name: http
      protocol: tcp
      port: 80
      pool: web-pool
      # The backends listen on another port than the world sees.
      backendPort: 8080
