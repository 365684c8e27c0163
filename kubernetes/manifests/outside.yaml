# Nodes that join a site outside the cluster (docs/kubernetes.md).
# `npm run lab -- kubernetes manifests` makes this file from the chart.
apiVersion: v1
kind: Namespace
metadata: { name: ananta, labels: { pod-security.kubernetes.io/enforce: privileged } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ananta-controller
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller } }

---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ananta-agent
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: agent }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ananta-controller
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "ananta:ananta-controller" }
rules:
  - { apiGroups: [""], resources: [services, nodes, pods], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  - { apiGroups: [""], resources: [services/status, pods/status], verbs: [patch] }
  - { apiGroups: [""], resources: [events], verbs: [create] }
  - { apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "ananta:ananta-controller" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "ananta:ananta-controller" }
subjects: [{ kind: ServiceAccount, name: ananta-controller, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: ananta-agent, namespace: ananta }
rules:
  - { apiGroups: [apps], resources: [daemonsets], resourceNames: [ananta-agent], verbs: [get] }
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: ananta-controller, namespace: ananta }
rules:
  - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create, get, update] }
  - { apiGroups: [""], resources: [secrets], verbs: [create] }
  - { apiGroups: [""], resources: [secrets], resourceNames: [ananta-controller], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: ananta-agent, namespace: ananta }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "ananta-agent" }
subjects: [{ kind: ServiceAccount, name: ananta-agent, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: ananta-controller, namespace: ananta }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "ananta-controller" }
subjects: [{ kind: ServiceAccount, name: ananta-controller, namespace: ananta }]
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ananta-agent
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: agent }
spec:
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: agent } }
  updateStrategy: { rollingUpdate: { maxUnavailable: 1 } }
  minReadySeconds: 3
  template:
    metadata:
      labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: agent }
    spec:
      serviceAccountName: ananta-agent
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: [{"operator":"Exists"}]
      containers:
        - name: agent
          image: "ananta:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [ananta-kubernetes, run, agent]
          args:
            - --opsAddress=0.0.0.0:7492
          ports: [{ name: ops, containerPort: 7492 }]
          # A new pod first waits for its certificate.
          startupProbe: { httpGet: { port: ops, path: /livez }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300 }
          livenessProbe: { httpGet: { port: ops, path: /livez }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { port: ops, path: /readyz }, periodSeconds: 2, timeoutSeconds: 5 }
          resources: {"requests":{"cpu":"50m","memory":"256Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL], add: [NET_ADMIN, NET_RAW, BPF, SYS_ADMIN] }
          env:
            - { name: ANANTA_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ANANTA_POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ANANTA_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ANANTA_NODE_ADDRESSES, valueFrom: { fieldRef: { fieldPath: status.hostIPs } } }
            - { name: ANANTA_MANAGERS, value: '["192.0.2.1:7400"]' }
            - { name: ANANTA_TENANT, value: "default" }
            - name: ANANTA_JOIN_TOKEN
              valueFrom: { secretKeyRef: { name: ananta-tokens, key: host } }
          volumeMounts:
            - { name: identity, mountPath: /run/ananta }
            - { name: data, mountPath: /var/lib/ananta }
            - { name: tun, mountPath: /dev/net/tun }
      volumes:
        - { name: identity, emptyDir: {} }
        - { name: data, hostPath: { path: /var/lib/ananta-kubernetes/agent, type: DirectoryOrCreate } }
        - { name: tun, hostPath: { path: /dev/net/tun, type: CharDevice } }

---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ananta-controller
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller }
spec:
  replicas: 2
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller } }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller }
    spec:
      serviceAccountName: ananta-controller
      enableServiceLinks: false
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: controller } }
      priorityClassName: system-cluster-critical
      containers:
        - name: controller
          image: "ananta:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [ananta-kubernetes, run, controller]
          args:
            - --opsAddress=0.0.0.0:7490
            - '--defaultClass=false'
            - '--loadBalancerClass=ananta'
          ports: [{ name: ops, containerPort: 7490 }]
          # A new pod first waits for its certificate.
          startupProbe: { httpGet: { port: ops, path: /livez }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300 }
          livenessProbe: { httpGet: { port: ops, path: /livez }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { port: ops, path: /readyz }, periodSeconds: 2, timeoutSeconds: 5 }
          resources: {"requests":{"cpu":"20m","memory":"256Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - { name: ANANTA_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ANANTA_POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ANANTA_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ANANTA_NODE_ADDRESSES, valueFrom: { fieldRef: { fieldPath: status.hostIPs } } }
            - { name: ANANTA_MANAGERS, value: '["192.0.2.1:7400"]' }
            - { name: ANANTA_TENANT, value: "default" }
            - name: ANANTA_JOIN_TOKEN
              valueFrom: { secretKeyRef: { name: ananta-tokens, key: operator } }
          volumeMounts: [{ name: identity, mountPath: /run/ananta }]
      volumes: [{ name: identity, emptyDir: {} }]
