apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: egressaddresses.ananta.dev
spec:
  group: ananta.dev
  scope: Cluster
  names: { kind: EgressAddress, plural: egressaddresses, singular: egressaddress, shortNames: [egress] }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Addresses, type: string, jsonPath: .status.addresses }
        - { name: Pods, type: integer, jsonPath: .status.pods }
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - { name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason' }
        - { name: Destinations, type: string, jsonPath: .spec.destinations, priority: 1 }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: >-
            Source address for the connections that some pods open to the outside. They leave from each pod's own node,
            with this address or not at all.
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [namespaceSelector]
              properties:
                namespaceSelector:
                  description: Namespaces of the pods. {} selects all, kube-system included.
                  type: object
                  x-kubernetes-map-type: atomic
                  properties: &selector
                    matchLabels:
                      type: object
                      additionalProperties: { type: string }
                    matchExpressions:
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        required: [key, operator]
                        properties:
                          key: { type: string, minLength: 1 }
                          operator: { type: string, enum: [In, NotIn, Exists, DoesNotExist] }
                          values: { type: array, items: { type: string } }
                        x-kubernetes-validations:
                          - rule: "(self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)"
                            message: In and NotIn need values, and the other operators take none
                podSelector:
                  description: Pods in those namespaces; left out, all. Pods in the host's network never count.
                  type: object
                  x-kubernetes-map-type: atomic
                  properties: *selector
                destinations:
                  description: >-
                    Prefixes that the pods reach with this address; left out, all. The cluster's pods, Services and
                    nodes never count. If several resources select a pod, the longest prefix wins, and then the oldest.
                  type: array
                  minItems: 1
                  maxItems: 256
                  items: { type: string, format: cidr }
                except:
                  description: Prefixes for which this resource does not count.
                  type: array
                  maxItems: 256
                  items: { type: string, format: cidr }
                addresses:
                  description: Requested addresses, at most one of each family. They must be in an AddressPool.
                  type: array
                  maxItems: 2
                  items:
                    type: string
                    anyOf: [{ format: ipv4 }, { format: ipv6 }]
                addressPool:
                  description: AddressPool of the addresses; left out, any automatic one.
                  type: string
                  maxLength: 63
                  pattern: ^[a-z0-9]([a-z0-9-]*[a-z0-9])?$
                ipFamilies:
                  description: >-
                    Families for which this resource counts. Left out, those of the destinations, or else those of the
                    pod networks.
                  type: array
                  minItems: 1
                  x-kubernetes-list-type: set
                  items: { type: string, enum: [IPv4, IPv6] }
                loadBalancerClass:
                  description: Class of the installation of Ananta that serves this resource.
                  type: string
                  default: ananta
                  maxLength: 63
                  x-kubernetes-validations:
                    - { rule: self == oldSelf, message: loadBalancerClass cannot change }
            status:
              type: object
              properties:
                addresses:
                  description: Addresses that the pods leave with.
                  type: array
                  items: { type: string }
                pods:
                  description: Number of pods that leave with them.
                  type: integer
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type: { type: string }
                      status: { type: string, enum: ["True", "False", Unknown] }
                      reason: { type: string }
                      message: { type: string }
                      observedGeneration: { type: integer, format: int64 }
                      lastTransitionTime: { type: string, format: date-time }
