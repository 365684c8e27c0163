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
{{- define "ananta.keeperRules" }}
- { apiGroups: [""], resources: [secrets, configmaps], verbs: [create] }
- { apiGroups: [""], resources: [secrets], resourceNames: [ananta-authority], verbs: [get, list, watch, delete] }
- { apiGroups: [""], resources: [configmaps], resourceNames: [ananta-trust], verbs: [get, patch] }
- { apiGroups: [""], resources: [pods], verbs: [list, patch] }
{{- end }}
{{- if not .Values.site.managers }}
{{- $keeper := dict "root" $ "part" "keeper" -}}
{{- $cluster := include "ananta.keeperClusterRules" $ -}}
{{- $rules := dict "cluster" $cluster "namespace" (include "ananta.keeperRules" $) -}}
{{- $settings := dict "addresses" .Values.addresses "certificateSeconds" (int .Values.certificateSeconds) -}}
{{- with .Values.addressPools }}{{ $_ := set $settings "addressPools" . }}{{ end -}}
{{- $own := dict "port" 7490 "settings" $settings "command" "ananta-kubernetes, keep" -}}
{{ include "ananta.account" (merge $rules $keeper) }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "ananta.metadata" $keeper }}
spec:
  # Keepers with different values would undo each other's work.
  strategy: { rollingUpdate: { maxSurge: 0, maxUnavailable: 1 } }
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
      volumes: [{ name: identity, emptyDir: { medium: Memory } }]
---
{{ include "ananta.budget" $keeper }}
{{- end }}
