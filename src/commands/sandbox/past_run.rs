//! The record of a run that the sandbox's `billing` namespace had days ago, for `status --verify` to follow up.

use std::path::Path;
use std::time::Duration;

use super::embedded_error;
use crate::clock::Clock as _;
use crate::commands::args::global::{KubeFlags, OutputFlags};
use crate::commands::session::Session;
use crate::core::model::pod::FIELD_MANAGER;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::revision::Revision;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::journal::{Entry, Generations, RunStarted, RunTask, SelectedPod};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::error::CommandResult;

pub(super) const BILLING: &str = include_str!("billing.yaml");

const AGE: Duration = Duration::from_hours(3 * 24);
const OLD_MILLICORES: u64 = 500;

/// Records that a run has lowered the CPU request of `invoices` to what its template has.
pub(super) async fn record(kubeconfig: &Path) -> CommandResult<()> {
    let kubeconfig = Some(kubeconfig.to_owned());
    let kube = KubeFlags { kubeconfig, field_manager: FIELD_MANAGER.to_owned(), ..KubeFlags::default() };
    let session = Session::open(&kube, &OutputFlags::default(), "sandbox").await?;
    let reference =
        WorkloadRef { kind: WorkloadKind::Deployment, namespace: "billing".into(), name: "invoices".into() };
    let workload = session.workload(&reference).await?;
    let slot = Slot { container: "app".into(), key: ResourceKey::RequestsCpu };
    let target = workload.template.settings().filter(|setting| setting.slot == slot).collect::<ContainerResources>();
    let mut before = workload.template.clone();
    before.set(Setting { slot, amount: OLD_MILLICORES });
    let recommendation = Recommendation::new(reference, target.clone());
    let recommendation = recommendation.map_err(|error| embedded_error(&format!("has invalid values: {error}")))?;
    let policy = Policy::default();
    let steps = policy.steps.shares().len();
    let started = RunStarted {
        run: 1,
        revision: Revision::of(&recommendation),
        workload_uid: workload.uid.clone(),
        target,
        template: before.clone(),
        policy,
        eligible: 1,
        reason: None,
        origin: "--set".to_owned(),
        supersedes: None,
        reference: None,
        metrics: None,
        not_checked: Vec::new(),
        history: Vec::new(),
        has_pod_level_resources: false,
        restarting: [].into(),
        rescue: None,
        overruled: [].into(),
        not_admitted: None,
        task: RunTask::Rollout,
        limits_fit_usage: false,
        job: None,
        known_rollback: None,
        template_revisions: Vec::new(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let pods = session.cluster.pods(&workload).await?.pods.into_iter();
    let pods =
        pods.map(|pod| SelectedPod { uid: pod.uid, name: pod.name, baseline: 0, restarts: [].into(), is_late: false });
    let mut entries = vec![
        Entry::RunStarted(Box::new(started)),
        Entry::PodsSelected { step: 0, wanted: 1, baselines: vec![before], pods: pods.collect() },
    ];
    for step in 0..steps {
        entries
            .extend([Entry::AtTarget { step, pods: 1, generations: Generations::default() }, Entry::Passed { step }]);
    }
    let ending = RunOutcome::ValidatedWithoutPersistence;
    entries.push(Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() });
    let mut journal = session.journal(&workload).await?;
    journal.append(&session.store, entries, session.clock.now() - AGE, |_| {}).await?;
    Ok(())
}
