{{- if (.Values.serviceMonitor).enabled }}
{{- $metadata := include "ananta.metadata" (dict "root" $ "part" "metrics") -}}
apiVersion: v1
kind: Service
{{ $metadata }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ananta }
  ports: [{ name: ops, port: 7490, targetPort: ops }]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ merge (dict "metadata" (pick .Values.serviceMonitor "labels" | deepCopy)) (fromYaml $metadata) | toYaml }}
spec:
  selector: { matchLabels: {{ include "ananta.labels" "metrics" }} }
  endpoints:
    - port: ops
      relabelings:
        - { sourceLabels: [__meta_kubernetes_pod_container_name], targetLabel: job, replacement: ananta-$1 }
{{- end }}
