{{- if not .Values.site.managers }}
{{- $mux := dict "root" $ "part" "mux" -}}
{{- $rules := dict "cluster" (include "ananta.requestRule" $) "namespace" (include "ananta.daemonSetRule" "mux") -}}
{{ include "ananta.account" (merge $rules $mux) }}
---
{{- $forBfd := ternary ", SYS_NICE" "" (kindIs "map" .Values.mux.routes.bfd) }}
{{- $capabilities := print "NET_ADMIN, NET_RAW, BPF, PERFMON" $forBfd }}
{{- $tolerations := concat (default list .Values.tolerations) (default list .Values.mux.tolerations) | default list }}
{{- $more := dict "capabilities" $capabilities "tolerations" $tolerations }}
{{ include "ananta.daemonSet" (merge $more (dict "settings" (dict "routes" .Values.mux.routes)) $mux) }}
---
{{- /* A budget for a DaemonSet can only name a number that must remain. */}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "ananta.metadata" $mux }}
spec:
  minAvailable: 1
  selector: { matchLabels: {{ include "ananta.labels" "mux" }} }
{{- end }}
