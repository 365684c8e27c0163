{{- define "ananta.agentClusterRules" }}
{{- if .Values.findPods }}
- { apiGroups: [""], resources: [pods, namespaces, nodes, services], verbs: [list, watch] }
- { apiGroups: [ananta.dev], resources: [egressaddresses], verbs: [list, watch] }
{{- end }}
{{- include "ananta.requestRule" . }}
{{- end }}
{{- $agent := dict "root" $ "part" "agent" -}}
{{- $cluster := include "ananta.agentClusterRules" $ -}}
{{- $rules := dict "cluster" $cluster "namespace" (include "ananta.daemonSetRule" "agent") -}}
{{ include "ananta.account" (merge $rules $agent) }}
---
{{- /* Every node is a DIP, whatever its taints. The agent finds pods by their processes. */}}
{{- $more := dict "tolerations" (list (dict "operator" "Exists")) "hostPID" .Values.findPods }}
{{- $toFindPods := ternary ", SYS_PTRACE" "" .Values.findPods }}
{{- $_ := set $more "capabilities" (print "NET_ADMIN, NET_RAW, BPF, SYS_ADMIN" $toFindPods) }}
{{ include "ananta.daemonSet" (merge $more $agent) }}
---
# A lock. Its holder is the one MUX or agent that an upgrade has stopped.
apiVersion: v1
kind: ConfigMap
{{ include "ananta.metadata" (dict "root" $ "part" "upgrade") }}
