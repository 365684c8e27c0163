{{- define "ananta.managerRules" }}
- { apiGroups: [""], resources: [configmaps], verbs: [create, get] }
{{- end }}
{{- if not .Values.site.managers }}
{{- $manager := dict "root" $ "part" "manager" -}}
{{- $replicas := int .Values.manager.replicas }}
{{- if not (has $replicas (list 1 3 5)) }}{{ fail "manager.replicas is 1, 3 or 5" }}{{ end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "ananta-manager" }}
{{- if ne (int .spec.replicas) $replicas }}
{{- fail "manager.replicas cannot be changed after the installation" }}
{{- end }}
{{- end }}
{{- $rules := dict "cluster" (include "ananta.requestRule" $) "namespace" (include "ananta.managerRules" $) -}}
{{ include "ananta.account" (merge $rules $manager) }}
{{- range until $replicas }}
---
# The pod itself finds this name in /etc/hosts, and listens there. All others get an address that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: ananta-manager-{{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{ include "ananta.labels" "manager" }}
spec:
  selector: { statefulset.kubernetes.io/pod-name: ananta-manager-{{ . }} }
  publishNotReadyAddresses: true
  ports: [{ name: raft, port: 7100 }, { name: api, port: 7400 }]
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "ananta.metadata" $manager }}
spec:
  replicas: {{ $replicas }}
  serviceName: ananta-manager
  podManagementPolicy: Parallel
  selector: { matchLabels: {{ include "ananta.labels" "manager" }} }
  template:
    metadata:
      labels: {{ include "ananta.labels" "manager" }}
    spec:
      {{- include "ananta.pod" $manager | nindent 6 }}
      {{- include "ananta.user" $ | nindent 6 }}
      {{- include "ananta.spread" "manager" | nindent 6 }}
      priorityClassName: system-cluster-critical
      nodeSelector: {{ toJson .Values.manager.nodeSelector }}
      tolerations: {{ toJson .Values.manager.tolerations }}
      containers:
        - {{ include "ananta.container" (merge (dict "port" 7490) $manager) | indent 10 | trim }}
          volumeMounts:
            - { name: identity, mountPath: /run/ananta }
            - { name: data, mountPath: /var/lib/ananta }
      volumes: [{ name: identity, emptyDir: { medium: Memory } }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.manager.storage }} } }
        {{- with .Values.manager.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
---
{{ include "ananta.budget" $manager }}
{{- end }}
