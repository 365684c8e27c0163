{{- $agent := dict "root" $ "part" "agent" -}}
{{- $rules := dict "cluster" (include "ananta.requestRule" $) "namespace" (include "ananta.daemonSetRule" "agent") -}}
{{ include "ananta.account" (merge $rules $agent) }}
---
{{- /* Every node is a DIP, whatever its taints. */}}
{{- $more := dict "capabilities" "NET_ADMIN, NET_RAW, BPF, SYS_ADMIN" "tolerations" (list (dict "operator" "Exists")) }}
{{ include "ananta.daemonSet" (merge $more $agent) }}
