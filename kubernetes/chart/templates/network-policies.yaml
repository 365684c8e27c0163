{{- if .Values.networkPolicies }}
{{- /* MUXes and agents are in the network of their nodes, which no policy selects. */}}
{{- range $part := empty .Values.site.managers | ternary (list "controller" "keeper" "manager") (list "controller") }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "ananta.metadata" (dict "root" $ "part" $part) }}
spec:
  podSelector: { matchLabels: {{ include "ananta.labels" $part }} }
  policyTypes: [Ingress, Egress]
  # The addresses of the API server and of the name servers differ between clusters.
  egress: [{}]
  ingress:
    - ports: [{ port: ops }]
    {{- if eq $part "manager" }}
    - ports: [{ port: 7400 }]
    - ports: [{ port: 7100 }]
      from: [{ podSelector: { matchLabels: {{ include "ananta.labels" $part }} } }]
    {{- end }}
{{- end }}
{{- end }}
