//! The record of a run that the sandbox's `billing` namespace had days ago, for `status --verify` to follow up.

use std::path::Path;
use std::time::Duration;

use super::embedded_error;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::core::model::pod::FIELD_MANAGER;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::journal::{Entry, Generations, Record, RunStarted, RunTask, SelectedPod};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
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
    let recommendation = Recommendation::new(reference, target);
    let recommendation = recommendation.map_err(|error| embedded_error(&format!("has invalid values: {error}")))?;
    let policy = Policy::default();
    let steps = policy.steps.shares().len();
    let first = Record::default().start_of(RunTask::Rollout, &workload, &recommendation, "--set".to_owned());
    let started = RunStarted { template: before.clone(), policy, eligible: 1, template_revisions: Vec::new(), ..first };
    let pods = session.cluster.pods(&workload).await?.pods.into_iter();
    let pods = pods.map(|pod| SelectedPod {
        uid: pod.uid,
        name: pod.name,
        baseline: 0,
        restarts: [].into(),
        is_late: false,
        was_unwell: false,
        crash_looping: [].into(),
        effect: ResizeEffect::MayHarm,
    });
    let mut entries = vec![
        Entry::RunStarted(Box::new(started)),
        Entry::PodsSelected { step: 0, wanted: 1, baselines: vec![before], pods: pods.collect() },
    ];
    for step in 0..steps {
        entries.extend([
            Entry::AtTarget { has_unwell_pods: false, step, pods: 1, generations: Generations::default() },
            Entry::Passed { step, throttling: None },
        ]);
    }
    let ending = RunOutcome::ValidatedWithoutPersistence;
    entries.push(Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() });
    let mut journal = session.journal(&workload).await?;
    journal.append(&session.store, entries, session.clock.now() - AGE, |_| {}).await?;
    Ok(())
}
