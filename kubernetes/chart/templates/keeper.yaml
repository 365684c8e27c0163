{{- define "ananta.keeperClusterRules" }}
- { apiGroups: [""], resources: [nodes], verbs: [list, watch] }
- { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [list, watch] }
- apiGroups: [certificates.k8s.io]
  resources: [certificatesigningrequests/approval, certificatesigningrequests/status]
  verbs: [patch]
- apiGroups: [certificates.k8s.io]
  resources: [signers]
  resourceNames: [ananta.internal/{{ .Release.Namespace }}]
  verbs: [approve, sign]
{{- end }}
{{- if not .Values.site.managers }}
{{- $keeper := dict "root" $ "part" "keeper" -}}
{{- $cluster := include "ananta.keeperClusterRules" $ -}}
{{- $rules := dict "cluster" $cluster "namespace" (include "ananta.secretRules" "ananta-authority") -}}
{{- $settings := dict "addresses" .Values.addresses "certificateSeconds" (int .Values.certificateSeconds) -}}
{{- $own := dict "port" 7490 "settings" $settings "command" "ananta-kubernetes, keep" -}}
{{ include "ananta.account" (merge $rules $keeper) }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "ananta.metadata" $keeper }}
spec:
  selector: { matchLabels: {{ include "ananta.labels" "keeper" }} }
  template:
    metadata:
      labels: {{ include "ananta.labels" "keeper" }}
    spec:
      {{- include "ananta.pod" $keeper | nindent 6 }}
      {{- include "ananta.user" $ | nindent 6 }}
      priorityClassName: system-cluster-critical
      containers:
        - {{ include "ananta.container" (merge $own $keeper) | indent 10 | trim }}
            # For `kubectl exec deploy/ananta-keeper -- ananta status`.
            - { name: ANANTA_ENDPOINTS, value: {{ include "ananta.managers" $ | fromJsonArray | join "," | quote }} }
            - { name: ANANTA_CERTIFICATES, value: /run/ananta }
          volumeMounts: [{ name: identity, mountPath: /run/ananta }]
      volumes: [{ name: identity, emptyDir: {} }]
---
{{ include "ananta.budget" $keeper }}
{{- end }}
