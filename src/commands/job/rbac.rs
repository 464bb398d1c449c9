//! The least permissions with which a Job can make its runs.

use std::collections::BTreeSet;

use futures::stream::{StreamExt as _, iter};

use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cluster::rbac::{
    CLUSTER_EXPOSURE, Grantee, Permission, RbacFeature, ServiceAccess, grant_yaml, permissions_for,
};
use crate::core::preflight::RunSpec;
use crate::core::preflight::default_checks::Needs;
use crate::core::record::persist::Persist;
use crate::core::record::startup::StartupMode;

/// A run starts no trial pod of its own accord if an extra pod is unsafe, as for a StatefulSet.
pub(super) async fn drop_impossible_trials(session: &Session, specs: &[RunSpec], needs: &mut [Needs]) {
    let wanted = specs.iter().zip(needs).filter(|(_, needs)| needs.trial_pod);
    let checks = wanted.map(|(spec, needs)| async move {
        let (workload, values) = (&spec.recommendation.workload, spec.recommendation.containers());
        // The Job may read more than the user who prints it.
        let context = session.cluster.trial_context(workload).await.unwrap_or_default();
        let has_template = !context.workload.is_null();

        let is_unsafe = context.blocker(workload.kind, values).is_some() || context.doubt().is_some();
        needs.trial_pod = if has_template { !is_unsafe } else { workload.kind.has_replica_sets() };
    });
    iter(checks.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_READS).collect::<()>().await;
}

pub(super) fn manifests(specs: &[RunSpec], needs: &[Needs], grantee: Grantee<'_>) -> String {
    let runs = specs.iter().zip(needs);
    let namespaces = specs.iter().map(|spec| spec.recommendation.workload.namespace.as_str()).collect::<BTreeSet<_>>();

    let mut documents = Vec::new();
    for namespace in namespaces {
        let in_namespace = runs.clone().filter(|(spec, _)| spec.recommendation.workload.namespace == namespace);
        let namespaced = in_namespace.flat_map(permissions_of).filter(|permission| permission.namespaced);
        documents.push(grant_yaml(&Vec::from_iter(namespaced.collect::<BTreeSet<_>>()), namespace, grantee));
    }

    let services = specs.iter().filter_map(|spec| ServiceAccess::to(&spec.policy.analysis.prometheus));
    documents.extend(services.collect::<BTreeSet<_>>().iter().map(|service| service.grant_yaml(grantee)));

    let cluster_wide = runs.flat_map(permissions_of).filter(|permission| !permission.namespaced);
    let cluster_wide = Vec::from_iter(cluster_wide.collect::<BTreeSet<_>>());
    documents.push(format!("{CLUSTER_EXPOSURE}{}", grant_yaml(&cluster_wide, "", grantee)));
    documents.join("---\n")
}

fn permissions_of((spec, needs): (&RunSpec, &Needs)) -> Vec<Permission> {
    let policy = &spec.policy;
    let starts_trial_pod = policy.verify_startup.map_or(needs.trial_pod, |mode| mode == StartupMode::Pod);
    let evicts = policy.evicts() || policy.verify_startup == Some(StartupMode::Replace);

    let mut features = vec![RbacFeature::Rollout];
    features.extend(evicts.then_some(RbacFeature::Evict));
    features.extend((starts_trial_pod || policy.verify_startup.is_some()).then_some(RbacFeature::VerifyStartup));
    features.extend(match policy.persist {
        Persist::None => None,
        Persist::Adopt => Some(RbacFeature::Adopt),
        Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => Some(RbacFeature::Persist),
    });

    // Whoever may create a pod can mount the namespace's Secrets. `--persist=pods` cannot verify its policy without that.
    let may_create_pods = starts_trial_pod || policy.persist == Persist::Pods;
    let creates_pods = |permission: &Permission| permission.verb == "create" && permission.target() == "pods";
    features.into_iter().flat_map(permissions_for).filter(|one| may_create_pods || !creates_pods(one)).collect()
}
