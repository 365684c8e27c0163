# Ananta inside the cluster (docs/kubernetes.md).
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ananta-keeper
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: keeper }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: keeper } }

---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ananta-manager
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager } }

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
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ananta-keeper
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: keeper }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ananta-manager
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ananta-mux
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: mux }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "ananta:ananta-agent" }
rules:
  - { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get] }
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
  - { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "ananta:ananta-keeper" }
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [list, watch] }
  - { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [list, watch] }
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/approval, certificatesigningrequests/status]
    verbs: [patch]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [ananta.internal/ananta]
    verbs: [approve, sign]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "ananta:ananta-manager" }
rules:
  - { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "ananta:ananta-mux" }
rules:
  - { apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "ananta:ananta-agent" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "ananta:ananta-agent" }
subjects: [{ kind: ServiceAccount, name: ananta-agent, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "ananta:ananta-controller" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "ananta:ananta-controller" }
subjects: [{ kind: ServiceAccount, name: ananta-controller, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "ananta:ananta-keeper" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "ananta:ananta-keeper" }
subjects: [{ kind: ServiceAccount, name: ananta-keeper, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "ananta:ananta-manager" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "ananta:ananta-manager" }
subjects: [{ kind: ServiceAccount, name: ananta-manager, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: "ananta:ananta-mux" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "ananta:ananta-mux" }
subjects: [{ kind: ServiceAccount, name: ananta-mux, namespace: ananta }]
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: ananta-keeper, namespace: ananta }
rules:
  - { apiGroups: [""], resources: [secrets], verbs: [create] }
  - { apiGroups: [""], resources: [secrets], resourceNames: [ananta-authority], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: ananta-manager, namespace: ananta }
rules:
  - { apiGroups: [""], resources: [configmaps], verbs: [create, get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: ananta-mux, namespace: ananta }
rules:
  - { apiGroups: [apps], resources: [daemonsets], resourceNames: [ananta-mux], verbs: [get] }
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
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
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: ananta-keeper, namespace: ananta }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "ananta-keeper" }
subjects: [{ kind: ServiceAccount, name: ananta-keeper, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: ananta-manager, namespace: ananta }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "ananta-manager" }
subjects: [{ kind: ServiceAccount, name: ananta-manager, namespace: ananta }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: ananta-mux, namespace: ananta }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "ananta-mux" }
subjects: [{ kind: ServiceAccount, name: ananta-mux, namespace: ananta }]
---
# The pod itself finds this name in /etc/hosts, and listens there. All others get an address that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: ananta-manager-0
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
spec:
  selector: { statefulset.kubernetes.io/pod-name: ananta-manager-0 }
  publishNotReadyAddresses: true
  ports: [{ name: raft, port: 7100 }, { name: api, port: 7400 }]
---
# The pod itself finds this name in /etc/hosts, and listens there. All others get an address that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: ananta-manager-1
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
spec:
  selector: { statefulset.kubernetes.io/pod-name: ananta-manager-1 }
  publishNotReadyAddresses: true
  ports: [{ name: raft, port: 7100 }, { name: api, port: 7400 }]
---
# The pod itself finds this name in /etc/hosts, and listens there. All others get an address that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  name: ananta-manager-2
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
spec:
  selector: { statefulset.kubernetes.io/pod-name: ananta-manager-2 }
  publishNotReadyAddresses: true
  ports: [{ name: raft, port: 7100 }, { name: api, port: 7400 }]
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
            - { name: ANANTA_MANAGERS, value: '["ananta-manager-0:7400","ananta-manager-1:7400","ananta-manager-2:7400"]' }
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
kind: DaemonSet
metadata:
  name: ananta-mux
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: mux }
spec:
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: mux } }
  updateStrategy: { rollingUpdate: { maxUnavailable: 1 } }
  minReadySeconds: 3
  template:
    metadata:
      labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: mux }
    spec:
      serviceAccountName: ananta-mux
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      nodeSelector: {"kubernetes.io/os":"linux"}
      tolerations: []
      containers:
        - name: mux
          image: "ananta:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [ananta-kubernetes, run, mux]
          args:
            - --opsAddress=0.0.0.0:7491
            - '--routes={"kind":"layer2"}'
          ports: [{ name: ops, containerPort: 7491 }]
          # A new pod first waits for its certificate.
          startupProbe: { httpGet: { port: ops, path: /livez }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300 }
          livenessProbe: { httpGet: { port: ops, path: /livez }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { port: ops, path: /readyz }, periodSeconds: 2, timeoutSeconds: 5 }
          resources: {"requests":{"cpu":"100m","memory":"384Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL], add: [NET_ADMIN, NET_RAW, BPF, PERFMON, IPC_LOCK] }
          env:
            - { name: ANANTA_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ANANTA_POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ANANTA_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ANANTA_NODE_ADDRESSES, valueFrom: { fieldRef: { fieldPath: status.hostIPs } } }
            - { name: ANANTA_MANAGERS, value: '["ananta-manager-0:7400","ananta-manager-1:7400","ananta-manager-2:7400"]' }
          volumeMounts:
            - { name: identity, mountPath: /run/ananta }
            - { name: data, mountPath: /var/lib/ananta }
            - { name: tun, mountPath: /dev/net/tun }
      volumes:
        - { name: identity, emptyDir: {} }
        - { name: data, hostPath: { path: /var/lib/ananta-kubernetes/mux, type: DirectoryOrCreate } }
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
            - { name: ANANTA_MANAGERS, value: '["ananta-manager-0:7400","ananta-manager-1:7400","ananta-manager-2:7400"]' }
          volumeMounts: [{ name: identity, mountPath: /run/ananta }]
      volumes: [{ name: identity, emptyDir: {} }]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ananta-keeper
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: keeper }
spec:
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: keeper } }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: keeper }
    spec:
      serviceAccountName: ananta-keeper
      enableServiceLinks: false
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      priorityClassName: system-cluster-critical
      containers:
        - name: keeper
          image: "ananta:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [ananta-kubernetes, keep]
          args:
            - --opsAddress=0.0.0.0:7490
            - '--addresses=["192.0.2.10-192.0.2.19"]'
            - '--certificateSeconds=2592000'
          ports: [{ name: ops, containerPort: 7490 }]
          # A new pod first waits for its certificate.
          startupProbe: { httpGet: { port: ops, path: /livez }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300 }
          livenessProbe: { httpGet: { port: ops, path: /livez }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { port: ops, path: /readyz }, periodSeconds: 2, timeoutSeconds: 5 }
          resources: {"requests":{"cpu":"10m","memory":"192Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - { name: ANANTA_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ANANTA_POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ANANTA_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ANANTA_NODE_ADDRESSES, valueFrom: { fieldRef: { fieldPath: status.hostIPs } } }
            - { name: ANANTA_MANAGERS, value: '["ananta-manager-0:7400","ananta-manager-1:7400","ananta-manager-2:7400"]' }
            # For `kubectl exec deploy/ananta-keeper -- ananta status`.
            - { name: ANANTA_ENDPOINTS, value: "ananta-manager-0:7400,ananta-manager-1:7400,ananta-manager-2:7400" }
            - { name: ANANTA_CERTIFICATES, value: /run/ananta }
          volumeMounts: [{ name: identity, mountPath: /run/ananta }]
      volumes: [{ name: identity, emptyDir: {} }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ananta-manager
  namespace: ananta
  labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
spec:
  replicas: 3
  serviceName: ananta-manager
  podManagementPolicy: Parallel
  selector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager } }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager }
    spec:
      serviceAccountName: ananta-manager
      enableServiceLinks: false
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app.kubernetes.io/name: ananta, app.kubernetes.io/component: manager } }
      priorityClassName: system-cluster-critical
      nodeSelector: {}
      tolerations: []
      containers:
        - name: manager
          image: "ananta:0.3.0"
          imagePullPolicy: IfNotPresent
          command: [ananta-kubernetes, run, manager]
          args:
            - --opsAddress=0.0.0.0:7490
          ports: [{ name: ops, containerPort: 7490 }]
          # A new pod first waits for its certificate.
          startupProbe: { httpGet: { port: ops, path: /livez }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300 }
          livenessProbe: { httpGet: { port: ops, path: /livez }, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { port: ops, path: /readyz }, periodSeconds: 2, timeoutSeconds: 5 }
          resources: {"requests":{"cpu":"100m","memory":"384Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - { name: ANANTA_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ANANTA_POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ANANTA_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: ANANTA_NODE_ADDRESSES, valueFrom: { fieldRef: { fieldPath: status.hostIPs } } }
            - { name: ANANTA_MANAGERS, value: '["ananta-manager-0:7400","ananta-manager-1:7400","ananta-manager-2:7400"]' }
          volumeMounts:
            - { name: identity, mountPath: /run/ananta }
            - { name: data, mountPath: /var/lib/ananta }
      volumes: [{ name: identity, emptyDir: {} }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 2Gi } }
