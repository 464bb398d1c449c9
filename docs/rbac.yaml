# The permissions that kubectl-kapr can use. Generated from the code; `kubectl kapr check` checks the same list.
# Bind kapr-rollout in each namespace where pods are resized:
#   kubectl create rolebinding kapr-rollout --clusterrole=kapr-rollout --user=NAME -n NAMESPACE
# For -A, bind it and the other roles with a ClusterRoleBinding instead; `kubectl kapr check -A` checks that.
# kapr-cluster (one ClusterRoleBinding) lets plans check node capacity, lets evict look for a node for each
# replacement, and lets runs detect pending persistence policies. It shows every pod, with its environment.
# Bind kapr-analyze in the namespace of a Prometheus that is queried through the API server. A Prometheus that is
# queried by URL does not need it, and `check --grant` prints a narrower Role for one Service.
# kapr-evict can delete any pod of the namespace it is bound in; kapr-persist can change any object of the
# cluster at admission. Bind them only to trusted users.
# kapr-surge (optional, beside kapr-evict) can change any pod of its namespace. evict --node also needs kapr-cluster.
# kapr-adopt can change every workload of its namespace, as the role edit can. Its permission to create pods is
# optional: with it, plan, rollout and adopt check in a dry run that admission accepts the next pod.
# kapr-verify-startup can create and delete any pod of its namespace; its replace mode also needs kapr-evict.
# kapr-read-owners (optional, one ClusterRoleBinding) lets commit and --from git read Argo CD and Flux objects,
# with their inline values, instead of asking for a source. It also reads all workloads, to find shared manifests.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-rollout
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["namespaces"]
  verbs: ["get"]
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["get", "list", "watch"]
- apiGroups: [""]
  resources: ["configmaps"]
  verbs: ["get", "list", "watch", "create", "update", "patch"]
- apiGroups: [""]
  resources: ["limitranges", "resourcequotas"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["events"]
  verbs: ["list", "create"]
- apiGroups: [""]
  resources: ["pods/resize"]
  verbs: ["patch"]
- apiGroups: ["apps"]
  resources: ["daemonsets", "statefulsets"]
  verbs: ["get", "list"]
- apiGroups: ["apps"]
  resources: ["deployments", "replicasets"]
  verbs: ["get", "list", "watch"]
- apiGroups: ["apps"]
  resources: ["controllerrevisions"]
  verbs: ["list"]
- apiGroups: ["argoproj.io"]
  resources: ["rollouts"]
  verbs: ["get", "list"]
- apiGroups: ["autoscaling"]
  resources: ["horizontalpodautoscalers"]
  verbs: ["list"]
- apiGroups: ["autoscaling.k8s.io"]
  resources: ["verticalpodautoscalers"]
  verbs: ["list"]
- apiGroups: ["batch"]
  resources: ["cronjobs", "jobs"]
  verbs: ["get", "list"]
- apiGroups: ["coordination.k8s.io"]
  resources: ["leases"]
  verbs: ["get", "create", "update", "patch"]
- apiGroups: ["keda.sh"]
  resources: ["scaledobjects"]
  verbs: ["list"]
- apiGroups: ["lifecycle.k8s.io"]
  resources: ["evictionrequests", "evictions"]
  verbs: ["list"]
- apiGroups: ["metrics.k8s.io"]
  resources: ["pods"]
  verbs: ["list"]
- apiGroups: ["policy"]
  resources: ["poddisruptionbudgets"]
  verbs: ["list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-cluster
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["persistentvolumes"]
  verbs: ["get"]
- apiGroups: [""]
  resources: ["nodes"]
  verbs: ["get", "list", "watch"]
- apiGroups: [""]
  resources: ["namespaces", "services"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["events", "pods"]
  verbs: ["list", "watch"]
- apiGroups: ["admissionregistration.k8s.io"]
  resources: ["mutatingadmissionpolicies"]
  verbs: ["get", "list"]
- apiGroups: ["admissionregistration.k8s.io"]
  resources: ["mutatingadmissionpolicybindings", "mutatingwebhookconfigurations"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["configmaps"]
  resourceNames: ["cluster-autoscaler-status"]
  verbs: ["get"]
- apiGroups: [""]
  resources: ["namespaces"]
  resourceNames: ["kube-system"]
  verbs: ["get"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-analyze
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["services"]
  verbs: ["get", "list"]
- apiGroups: [""]
  resources: ["pods/portforward"]
  verbs: ["get", "create"]
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["services/proxy"]
  verbs: ["create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-evict
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["namespaces", "persistentvolumeclaims"]
  verbs: ["get"]
- apiGroups: [""]
  resources: ["configmaps"]
  verbs: ["get", "list"]
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["get", "list", "watch"]
- apiGroups: [""]
  resources: ["limitranges", "resourcequotas"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["pods/eviction"]
  verbs: ["create"]
- apiGroups: ["apps"]
  resources: ["daemonsets", "deployments", "statefulsets"]
  verbs: ["get"]
- apiGroups: ["apps"]
  resources: ["replicasets"]
  verbs: ["get", "list"]
- apiGroups: ["apps"]
  resources: ["controllerrevisions"]
  verbs: ["list"]
- apiGroups: ["argoproj.io"]
  resources: ["rollouts"]
  verbs: ["get"]
- apiGroups: ["batch"]
  resources: ["jobs"]
  verbs: ["get"]
- apiGroups: ["coordination.k8s.io"]
  resources: ["leases"]
  verbs: ["get"]
- apiGroups: ["lifecycle.k8s.io"]
  resources: ["evictions"]
  verbs: ["get", "list", "watch", "create", "patch"]
- apiGroups: ["lifecycle.k8s.io"]
  resources: ["evictionrequests"]
  verbs: ["get", "list", "watch", "create", "patch", "delete"]
- apiGroups: ["lifecycle.k8s.io"]
  resources: ["evictionrequests/status", "evictions/status"]
  verbs: ["patch"]
- apiGroups: ["metrics.k8s.io"]
  resources: ["pods"]
  verbs: ["list"]
- apiGroups: ["policy"]
  resources: ["poddisruptionbudgets"]
  verbs: ["get", "list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-surge
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["persistentvolumeclaims"]
  verbs: ["get"]
- apiGroups: [""]
  resources: ["configmaps"]
  verbs: ["get", "list"]
- apiGroups: [""]
  resources: ["replicationcontrollers", "services"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["patch", "delete"]
- apiGroups: ["apps"]
  resources: ["deployments"]
  verbs: ["get"]
- apiGroups: ["apps"]
  resources: ["replicasets"]
  verbs: ["get", "list"]
- apiGroups: ["apps"]
  resources: ["daemonsets"]
  verbs: ["list"]
- apiGroups: ["networking.k8s.io"]
  resources: ["networkpolicies"]
  verbs: ["list"]
- apiGroups: ["policy"]
  resources: ["poddisruptionbudgets"]
  verbs: ["list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-persist
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["create"]
- apiGroups: ["admissionregistration.k8s.io"]
  resources: ["mutatingadmissionpolicies", "mutatingadmissionpolicybindings", "validatingadmissionpolicies", "validatingadmissionpolicybindings"]
  verbs: ["get", "list", "create", "update", "patch", "delete"]
- apiGroups: ["apps"]
  resources: ["daemonsets", "deployments", "statefulsets"]
  verbs: ["patch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-adopt
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["create", "patch"]
- apiGroups: ["apps"]
  resources: ["controllerrevisions"]
  verbs: ["list", "create", "delete"]
- apiGroups: ["apps"]
  resources: ["daemonsets", "deployments", "statefulsets", "statefulsets/status"]
  verbs: ["patch"]
- apiGroups: ["apps"]
  resources: ["replicasets"]
  verbs: ["patch", "delete"]
- apiGroups: ["argoproj.io"]
  resources: ["rollouts", "rollouts/status"]
  verbs: ["patch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-verify-startup
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: [""]
  resources: ["persistentvolumeclaims"]
  verbs: ["get"]
- apiGroups: [""]
  resources: ["services"]
  verbs: ["list"]
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["create", "delete"]
- apiGroups: ["coordination.k8s.io"]
  resources: ["leases"]
  verbs: ["list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kapr-read-owners
  labels: {app.kubernetes.io/name: kubectl-kapr}
rules:
- apiGroups: ["apps"]
  resources: ["daemonsets", "deployments", "statefulsets"]
  verbs: ["get", "list"]
- apiGroups: ["argoproj.io"]
  resources: ["applicationsets"]
  verbs: ["get"]
- apiGroups: ["argoproj.io"]
  resources: ["applications", "rollouts"]
  verbs: ["get", "list"]
- apiGroups: ["batch"]
  resources: ["cronjobs"]
  verbs: ["get", "list"]
- apiGroups: ["helm.toolkit.fluxcd.io"]
  resources: ["helmreleases"]
  verbs: ["get"]
- apiGroups: ["kustomize.toolkit.fluxcd.io"]
  resources: ["kustomizations"]
  verbs: ["get"]
- apiGroups: ["source.toolkit.fluxcd.io"]
  resources: ["gitrepositories"]
  verbs: ["get", "list"]
