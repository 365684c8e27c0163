# yaml-language-server: $schema=../schema/ananta-v1.schema.json
# Addresses that the Managers choose. It needs feature level 8.
#
#   npx ananta apply -f examples/addresses.yaml
#   npx ananta get addresspools,vips
apiVersion: ananta/v1
kind: AddressPool
metadata:
  name: default
spec:
  addresses:
    - 203.0.113.50-203.0.113.59
    - 2001:db8:50::/64
---
apiVersion: ananta/v1
kind: AddressPool
metadata:
  name: partners
spec:
  addresses: [203.0.113.64/29, 203.0.113.77]
  tenants: [default, shop]
  # Only for Vips that name this pool.
  automatic: false
  restSeconds: 3600
---
# It gets 203.0.113.50, and keeps it when the file is applied again.
apiVersion: ananta/v1
kind: Vip
metadata:
  name: chosen
spec:
  family: ipv4
---
apiVersion: ananta/v1
kind: Vip
metadata:
  name: for-partners
spec:
  addressPool: partners
