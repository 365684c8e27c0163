# yaml-language-server: $schema=../schema/ananta-v1.schema.json
# Addresses for the Services of two namespaces, in a site outside their cluster. It needs feature level 9.
#
#   npx ananta apply -f examples/kubernetes-pool.yaml
apiVersion: ananta/v1
kind: AddressPool
metadata:
  name: ingress
spec:
  addresses: [203.0.113.200-203.0.113.203]
  tenants: [shop]
  kubernetes:
    namespaces: [ingress, dns]
    shareAcrossNamespaces: true
