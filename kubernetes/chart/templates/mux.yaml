{{- if not .Values.site.managers }}
{{- $mux := dict "root" $ "part" "mux" -}}
{{- $rules := dict "cluster" (include "ananta.requestRule" $) "namespace" (include "ananta.daemonSetRule" "mux") -}}
{{ include "ananta.account" (merge $rules $mux) }}
---
{{- $forBfd := ternary ", SYS_NICE" "" (kindIs "map" .Values.mux.routes.bfd) }}
{{- $capabilities := print "NET_ADMIN, NET_RAW, BPF, PERFMON" $forBfd }}
{{- $more := dict "capabilities" $capabilities "tolerations" .Values.mux.tolerations }}
{{ include "ananta.daemonSet" (merge $more (dict "settings" (dict "routes" .Values.mux.routes)) $mux) }}
---
{{- /* A budget for a DaemonSet can only name a number that must remain. */}}
{{ include "ananta.budget" (merge (dict "limit" "minAvailable") $mux) }}
{{- end }}
