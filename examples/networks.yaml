# yaml-language-server: $schema=../schema/ananta-v1.schema.json
# A pool for each network of the servers (docs/how-to/several-networks.md). It needs feature level 9.
#
#   npx ananta apply -f examples/networks.yaml
#   npx ananta get addresspools -o wide
apiVersion: ananta/v1
kind: AddressPool
metadata:
  name: dmz
spec:
  addresses: [10.30.0.50-10.30.0.59]
  automatic: false
  announce:
    mode: layer2
    muxes: [web1, web2]
    interfaces: [eth0.30]
---
apiVersion: ananta/v1
kind: AddressPool
metadata:
  name: public
spec:
  addresses: [203.0.113.128/28]
  automatic: false
  announce:
    mode: bgp
    routers: [10.0.0.1]
    communities: ["65000:100"]
