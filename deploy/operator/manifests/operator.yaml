# The operator for one namespace. Apply the CRDs first. docs/operations/operator-rights.md explains each right.
apiVersion: v1
kind: ServiceAccount
metadata: {name: tidewater-operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: tidewater-operator}
rules:
  - {apiGroups: [tidewater.dev], resources: [clusters], verbs: [get, list, watch, patch]}
  - {apiGroups: [tidewater.dev], resources: [users], verbs: [list, watch]}
  - {apiGroups: [tidewater.dev], resources: [topics, schemas], verbs: [list, watch, patch]}
  - {apiGroups: [tidewater.dev], resources: [clusters/status, topics/status, users/status, schemas/status], verbs: [patch]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, create, patch]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [get, create, patch]}
  - {apiGroups: [cert-manager.io], resources: [certificates, issuers], verbs: [get, create, patch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get, create, patch, delete]}
  - {apiGroups: [""], resources: [serviceaccounts], verbs: [get, create, patch]}
  - {apiGroups: [""], resources: [services], verbs: [get, list, create, patch, delete]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, create, update, patch, delete]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, create]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, create, delete]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]} # of the leader election
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [tidewater-operator], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tidewater-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: tidewater-operator}
subjects: [{kind: ServiceAccount, name: tidewater-operator}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: tidewater-operator}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: tidewater-operator}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tidewater-operator}
    spec:
      serviceAccountName: tidewater-operator
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: operator
          # There is no public image yet: name your copy.
          image: registry.example/tidewater-operator:v0.0.0
          args: [--namespace=$(NAMESPACE)]
          env: [{name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}]
          ports: [{name: metrics, containerPort: 8080}, {name: health, containerPort: 8081}]
          livenessProbe: {httpGet: {path: /healthz, port: health}, timeoutSeconds: 10}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 256Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
