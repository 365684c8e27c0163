{{/* Templates that name a `part` take (dict "root" $ "part" "agent"). */}}

{{/* API addresses of the Managers. Inside the cluster, one Service stands for all. */}}
{{- define "ananta.managers" -}}
{{- .Values.site.managers | default (list "ananta-manager:7400") | toJson -}}
{{- end -}}

{{/* The labels of selectors, which cannot change. */}}
{{- define "ananta.labels" -}}
{ app.kubernetes.io/name: ananta, app.kubernetes.io/component: {{ . }} }
{{- end -}}

{{- define "ananta.podLabels" -}}
{{- $labels := include "ananta.labels" .part | fromYaml -}}
{{- set $labels "app.kubernetes.io/instance" .root.Release.Name | toJson -}}
{{- end -}}

{{/* `isGlobal`: the resource belongs to no namespace. */}}
{{- define "ananta.metadata" -}}
metadata:
  {{- if .isGlobal }}
  name: "{{ .root.Release.Namespace }}:ananta-{{ .part }}"
  {{- else }}
  name: ananta-{{ .part }}
  namespace: {{ .root.Release.Namespace }}
  {{- end }}
  labels:
    {{- include "ananta.podLabels" . | fromJson | toYaml | nindent 4 }}
    app.kubernetes.io/managed-by: {{ .root.Release.Service }}
    app.kubernetes.io/version: {{ quote .root.Chart.AppVersion }}
    helm.sh/chart: {{ .root.Chart.Name }}-{{ .root.Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The service account of a part, with `cluster` and `namespace` as its rules. */}}
{{- define "ananta.account" -}}
{{- $namespace := .root.Release.Namespace -}}
apiVersion: v1
kind: ServiceAccount
{{ include "ananta.metadata" . }}
{{- $own := print .namespace (include "ananta.trustRule" .root) }}
{{- range $kind, $rules := dict "ClusterRole" .cluster "Role" $own }}
{{- if $rules }}
{{- $metadata := include "ananta.metadata" (dict "root" $.root "part" $.part "isGlobal" (eq $kind "ClusterRole")) }}
{{- $name := (fromYaml $metadata).metadata.name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
{{ $metadata }}
rules:
{{- $rules | trim | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
{{ $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $name }} }
subjects: [{ kind: ServiceAccount, name: ananta-{{ $.part }}, namespace: {{ $namespace }} }]
{{- end }}
{{- end }}
{{- end -}}

{{- define "ananta.pod" -}}
serviceAccountName: ananta-{{ .part }}
enableServiceLinks: false
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* Takes the values of a part. `--set` makes booleans and numbers, where Kubernetes needs strings. */}}
{{- define "ananta.nodeSelector" -}}
{{- $labels := dict -}}
{{- range $key, $value := .nodeSelector }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $labels $key (toString $value) }}{{ end }}
{{- end }}
{{- set $labels "kubernetes.io/os" "linux" | toJson -}}
{{- end -}}

{{/* Where the pods of a part may run. `silence` completes its tolerations of a node that does not answer. */}}
{{- define "ananta.placement" -}}
{{- $own := index .root.Values .part -}}
priorityClassName: system-cluster-critical
nodeSelector: {{ include "ananta.nodeSelector" $own }}
{{- $all := list }}
{{- range list "not-ready" "unreachable" }}
{{- $taint := dict "key" (print "node.kubernetes.io/" .) "operator" "Exists" "effect" "NoExecute" }}
{{- $all = merge $taint $.silence | append $all }}
{{- end }}
tolerations: {{ concat $all (default list .root.Values.tolerations) (default list $own.tolerations) | toJson }}
{{- end -}}

{{/* Keeps the pods of a part on different nodes, where there are enough. */}}
{{- define "ananta.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: { matchLabels: {{ include "ananta.labels" . }} }
{{- end -}}

{{/* A pod that tolerates every taint must avoid the dead or drained node on which its predecessor is still ending. */}}
{{- define "ananta.elsewhere" -}}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: { matchLabels: {{ include "ananta.labels" . }} }
{{- end -}}

{{- define "ananta.user" -}}
securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
{{- end -}}

{{/* The container of a part, with `port` for its probes, and optional `command`, `settings` and `capabilities`. */}}
{{- define "ananta.container" -}}
{{- $values := .root.Values -}}
{{- $own := index $values .part -}}
name: {{ .part }}
image: {{ quote $values.image }}
imagePullPolicy: {{ $values.imagePullPolicy }}
command: [{{ .command | default (printf "ananta-kubernetes, run, %s" .part) }}]
args:
  - --opsAddress=0.0.0.0:{{ .port }}
  {{- /* `merge` would drop a null. */}}
  {{- $settings := deepCopy (default dict $own.settings) }}
  {{- $settings = merge $settings (default dict .settings) }}
  {{- range $name, $value := $settings }}
  - {{ printf "--%s=%v" $name (ternary $value (toJson $value) (kindIs "string" $value)) | replace "'" "''" | squote }}
  {{- end }}
ports: [{ name: ops, containerPort: {{ .port }} }]
# A new pod first waits for its certificate.
startupProbe: { httpGet: { port: ops, path: /livez }, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 600 }
# On a busy node a process is only slow. A restart would cost it minutes, and not wait for its turn in an upgrade.
livenessProbe: { httpGet: { port: ops, path: /livez }, timeoutSeconds: 40, failureThreshold: 3 }
readinessProbe:
  httpGet: { port: ops, path: /readyz }
  periodSeconds: 2
  timeoutSeconds: 5
  {{- if has .part (list "mux" "agent") }}
  # A DaemonSet replaces all unready pods at once, and an election must not lead to that.
  failureThreshold: 30
  {{- end }}
resources: {{ toJson $own.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL]{{ with .capabilities }}, add: [{{ . }}]{{ end }} }
env:
  - { name: ANANTA_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
  - { name: ANANTA_POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: ANANTA_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
  - { name: ANANTA_NODE_ADDRESSES, valueFrom: { fieldRef: { fieldPath: status.hostIPs } } }
  - { name: ANANTA_MANAGERS, value: {{ include "ananta.managers" .root | squote }} }
  {{- if has .part (list "controller" "agent") }}
  - { name: ANANTA_LOAD_BALANCER_CLASS, value: {{ quote $values.loadBalancerClass }} }
  - { name: ANANTA_DEFAULT_CLASS, value: {{ quote $values.defaultClass }} }
  - { name: ANANTA_POD_NETWORKS, value: {{ toJson $values.podNetworks | squote }} }
  - { name: ANANTA_INTERNAL_NETWORKS, value: {{ toJson $values.internalNetworks | squote }} }
  {{- end }}
  {{- if eq .part "agent" }}
  - { name: ANANTA_FIND_PODS, value: {{ quote $values.findPods }} }
  {{- end }}
  {{- if $values.site.managers }}
  - { name: ANANTA_TENANT, value: {{ quote $values.site.tenant }} }
  {{- $secret := eq .part "agent" | ternary $values.site.hostToken $values.site.operatorToken }}
  - name: ANANTA_JOIN_TOKEN
    valueFrom: { secretKeyRef: { name: {{ $secret }}, key: token } }
  {{- end }}
{{- end -}}

{{/* The DaemonSet of the MUXes or the agents, in the network of the nodes. */}}
{{- define "ananta.daemonSet" -}}
{{- $own := index .root.Values .part -}}
apiVersion: apps/v1
kind: DaemonSet
{{ include "ananta.metadata" . }}
spec:
  selector: { matchLabels: {{ include "ananta.labels" .part }} }
  updateStrategy: { rollingUpdate: { maxUnavailable: 1 } }
  minReadySeconds: 3
  template:
    metadata:
      labels: {{ include "ananta.podLabels" . }}
    spec:
      {{- include "ananta.pod" . | nindent 6 }}
      # In an upgrade a pod works on until the one before it is back.
      terminationGracePeriodSeconds: 300
      hostNetwork: true
      {{- if .hostPID }}
      hostPID: true
      # A runtime's usual profile would hide the namespaces of pods that have another one.
      securityContext: { appArmorProfile: { type: Unconfined } }
      {{- end }}
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      nodeSelector: {{ include "ananta.nodeSelector" $own }}
      tolerations: {{ toJson .tolerations }}
      containers:
        - {{ include "ananta.container" (merge (dict "port" $own.opsPort) .) | indent 10 | trim }}
            {{- with .root.Values.interface }}
            - { name: ANANTA_INTERFACE, value: {{ quote . }} }
            {{- end }}
          volumeMounts:
            - { name: identity, mountPath: /run/ananta }
            - { name: data, mountPath: /var/lib/ananta }
            - { name: tun, mountPath: /dev/net/tun }
      volumes:
        - { name: identity, emptyDir: { medium: Memory } }
        - { name: data, hostPath: { path: /var/lib/ananta-kubernetes/{{ .part }}, type: DirectoryOrCreate } }
        - { name: tun, hostPath: { path: /dev/net/tun, type: CharDevice } }
{{- end -}}

{{/* The rule with which a pod asks the keeper for its certificate. */}}
{{- define "ananta.requestRule" -}}
{{- if not .Values.site.managers }}
- { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get] }
{{- end }}
{{- end -}}

{{/* The rule with which a pod learns the CA. */}}
{{- define "ananta.trustRule" -}}
{{- if not .Values.site.managers }}
- { apiGroups: [""], resources: [configmaps], resourceNames: [ananta-trust], verbs: [list, watch] }
{{- end }}
{{- end -}}

{{/* Rules with which a pod that ends tells an upgrade from a removal, and waits for others. */}}
{{- define "ananta.daemonSetRule" -}}
- { apiGroups: [apps], resources: [daemonsets], resourceNames: [ananta-{{ . }}], verbs: [get] }
- { apiGroups: [""], resources: [namespaces], verbs: [get] }
- { apiGroups: [""], resources: [pods], verbs: [get, list] }
- { apiGroups: [""], resources: [configmaps], resourceNames: [ananta-upgrade], verbs: [get, patch] }
{{- end -}}

{{/* Rules with which a pod makes and reads one Secret. Kubernetes cannot limit the name in a creation. */}}
{{- define "ananta.secretRules" }}
- { apiGroups: [""], resources: [secrets], verbs: [create] }
- { apiGroups: [""], resources: [secrets], resourceNames: [{{ . }}], verbs: [get] }
{{- end -}}
