//! The table of resources that the sandbox serves.

/// One served resource, with the kind of its objects.
#[derive(Debug)]
#[expect(clippy::struct_field_names, reason = "Kubernetes calls the field `kind`")]
pub(crate) struct Kind {
    /// API group; empty for the core group.
    pub group: &'static str,
    /// API version within the group.
    pub version: &'static str,
    /// Plural name, as in the URL.
    pub plural: &'static str,
    /// `plural.group`, or the plural alone in the core group. Used in error messages and as the storage key.
    pub id: &'static str,
    /// Kind, as in manifests.
    pub kind: &'static str,
    /// Whether objects live in namespaces.
    pub namespaced: bool,
    pub short_names: &'static [&'static str],
    pub subresources: &'static [&'static str],
    /// Whether spec changes increment `metadata.generation`.
    pub has_generation: bool,
}

impl Kind {
    /// `group/version`, or the version alone in the core group.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Whether the resource has a status subresource, so that ordinary writes ignore `status`.
    pub(crate) fn has_status(&self) -> bool {
        self.subresources.contains(&"status")
    }
}

macro_rules! kinds {
    ($($name:ident = $group:literal / $version:literal $plural:literal $id:literal $kind:literal
       $namespaced:literal $short:expr, $sub:expr, $has_generation:literal;)*) => {
        $(pub(crate) static $name: Kind = Kind {
            group: $group, version: $version, plural: $plural, id: $id, kind: $kind,
            namespaced: $namespaced, short_names: &$short, subresources: &$sub, has_generation: $has_generation,
        };)*
        /// Every served resource, in the order of discovery.
        pub(crate) static KINDS: &[&Kind] = &[$(&$name),*];
    };
}

// NAME = group / version, plural, ID, kind, namespaced, short names, subresources, has a generation.
kinds! {
    NAMESPACES = "" / "v1" "namespaces" "namespaces" "Namespace" false ["ns"], ["status", "finalize"], false;
    NODES = "" / "v1" "nodes" "nodes" "Node" false ["no"], ["status"], false;
    PODS = "" / "v1" "pods" "pods" "Pod" true ["po"], ["status", "resize", "eviction", "binding", "log"], true;
    CONFIG_MAPS = "" / "v1" "configmaps" "configmaps" "ConfigMap" true ["cm"], [], false;
    SECRETS = "" / "v1" "secrets" "secrets" "Secret" true [], [], false;
    SERVICES = "" / "v1" "services" "services" "Service" true ["svc"], ["status"], false;
    SERVICE_ACCOUNTS = "" / "v1" "serviceaccounts" "serviceaccounts" "ServiceAccount" true ["sa"], [], false;
    CLAIMS = "" / "v1" "persistentvolumeclaims" "persistentvolumeclaims" "PersistentVolumeClaim" true ["pvc"], ["status"], false;
    VOLUMES = "" / "v1" "persistentvolumes" "persistentvolumes" "PersistentVolume" false ["pv"], ["status"], false;
    EVENTS = "" / "v1" "events" "events" "Event" true ["ev"], [], false;
    LIMIT_RANGES = "" / "v1" "limitranges" "limitranges" "LimitRange" true ["limits"], [], false;
    QUOTAS = "" / "v1" "resourcequotas" "resourcequotas" "ResourceQuota" true ["quota"], ["status"], false;
    DEPLOYMENTS = "apps" / "v1" "deployments" "deployments.apps" "Deployment" true ["deploy"], ["status", "scale"], true;
    REPLICA_SETS = "apps" / "v1" "replicasets" "replicasets.apps" "ReplicaSet" true ["rs"], ["status", "scale"], true;
    STATEFUL_SETS = "apps" / "v1" "statefulsets" "statefulsets.apps" "StatefulSet" true ["sts"], ["status", "scale"], true;
    DAEMON_SETS = "apps" / "v1" "daemonsets" "daemonsets.apps" "DaemonSet" true ["ds"], ["status"], true;
    REVISIONS = "apps" / "v1" "controllerrevisions" "controllerrevisions.apps" "ControllerRevision" true [], [], false;
    JOBS = "batch" / "v1" "jobs" "jobs.batch" "Job" true [], ["status"], true;
    CRON_JOBS = "batch" / "v1" "cronjobs" "cronjobs.batch" "CronJob" true ["cj"], ["status"], true;
    ROLLOUTS = "argoproj.io" / "v1alpha1" "rollouts" "rollouts.argoproj.io" "Rollout" true ["ro"], ["status", "scale"], true;
    BUDGETS = "policy" / "v1" "poddisruptionbudgets" "poddisruptionbudgets.policy" "PodDisruptionBudget" true ["pdb"], ["status"], true;
    LEASES = "coordination.k8s.io" / "v1" "leases" "leases.coordination.k8s.io" "Lease" true [], [], false;
    AUTOSCALERS = "autoscaling" / "v2" "horizontalpodautoscalers" "horizontalpodautoscalers.autoscaling" "HorizontalPodAutoscaler" true ["hpa"], ["status"], false;
    PRIORITY_CLASSES = "scheduling.k8s.io" / "v1" "priorityclasses" "priorityclasses.scheduling.k8s.io" "PriorityClass" false ["pc"], [], false;
    EVICTION_REQUESTS = "lifecycle.k8s.io" / "v1alpha1" "evictionrequests" "evictionrequests.lifecycle.k8s.io" "EvictionRequest" true [], ["status"], true;
    EVICTIONS = "lifecycle.k8s.io" / "v1alpha1" "evictions" "evictions.lifecycle.k8s.io" "Eviction" true [], ["status"], true;
    VERTICAL_AUTOSCALERS = "autoscaling.k8s.io" / "v1" "verticalpodautoscalers" "verticalpodautoscalers.autoscaling.k8s.io" "VerticalPodAutoscaler" true ["vpa"], ["status"], true;
    APPLICATIONS = "argoproj.io" / "v1alpha1" "applications" "applications.argoproj.io" "Application" true ["app", "apps"], [], true;
    KUSTOMIZATIONS = "kustomize.toolkit.fluxcd.io" / "v1" "kustomizations" "kustomizations.kustomize.toolkit.fluxcd.io" "Kustomization" true ["ks"], ["status"], true;
    HELM_RELEASES = "helm.toolkit.fluxcd.io" / "v2" "helmreleases" "helmreleases.helm.toolkit.fluxcd.io" "HelmRelease" true ["hr"], ["status"], true;
    MUTATING_POLICIES = "admissionregistration.k8s.io" / "v1" "mutatingadmissionpolicies" "mutatingadmissionpolicies.admissionregistration.k8s.io" "MutatingAdmissionPolicy" false [], [], true;
    MUTATING_BINDINGS = "admissionregistration.k8s.io" / "v1" "mutatingadmissionpolicybindings" "mutatingadmissionpolicybindings.admissionregistration.k8s.io" "MutatingAdmissionPolicyBinding" false [], [], true;
    VALIDATING_POLICIES = "admissionregistration.k8s.io" / "v1" "validatingadmissionpolicies" "validatingadmissionpolicies.admissionregistration.k8s.io" "ValidatingAdmissionPolicy" false [], ["status"], true;
    VALIDATING_BINDINGS = "admissionregistration.k8s.io" / "v1" "validatingadmissionpolicybindings" "validatingadmissionpolicybindings.admissionregistration.k8s.io" "ValidatingAdmissionPolicyBinding" false [], [], true;
    POD_METRICS = "metrics.k8s.io" / "v1beta1" "pods" "pods.metrics.k8s.io" "PodMetrics" true [], [], false;
    ACCESS_REVIEWS = "authorization.k8s.io" / "v1" "selfsubjectaccessreviews" "selfsubjectaccessreviews.authorization.k8s.io" "SelfSubjectAccessReview" false [], [], false;
}

/// Looks up a resource by the parts of its URL.
pub(crate) fn find(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    KINDS.iter().copied().find(|k| k.group == group && k.version == version && k.plural == plural)
}

/// Looks up a resource by a manifest's `apiVersion` and `kind`.
pub(crate) fn of_manifest(api_version: &str, kind: &str) -> Option<&'static Kind> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    KINDS.iter().copied().find(|k| k.group == group && k.version == version && k.kind == kind)
}
