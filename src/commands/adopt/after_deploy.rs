//! The final check of each workload after the deploy command, whether it was held or not.
//!
//! The check waits if no pod is ready, or if only pods that the deploy is replacing are unhealthy. Its limit is the
//! run's `--resize-timeout`, and at most `--hold-timeout`. It only warns about a workload that you have not named, and
//! whose values the deploy has not changed.

use std::time::Duration;

use futures::stream::{StreamExt as _, iter};
use tokio::time::{Instant, sleep};

use super::{AdoptArgs, PREFLIGHT_CONCURRENCY};
use crate::cli::session::Session;
use crate::cli::ui::streams::inform;
use crate::clock::Clock as _;
use crate::core::model::resources::{ContainerResources, Setting, format_values};
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::WorkloadView;
use crate::core::rollout::final_check::Live;
use crate::core::rollout::final_check::deploy::{AfterDeploy, Concern, Expectation};
use crate::core::rollout::outcome::Outcome;
use crate::engine::Shutdown;
use crate::engine::final_check::read_live;
use crate::error::CommandResult;
use crate::render::rollout::wording::changes;
use crate::store::RecordOwner;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A selected workload, and the values that it should have after the deploy.
pub(super) struct Expected<'a> {
    session: &'a Session,
    pub label: String,
    /// As it was before the deploy.
    workload: WorkloadView,
    values: ContainerResources,
    /// See [`Expectation::keeps_pods`].
    keeps_pods: bool,
    /// No hold has waited for its manifest, which must bring the values.
    awaits_manifest: bool,
    is_bystander: bool,
    unpassed: Vec<Setting>,
    in_git: ContainerResources,
}

/// Corrects the `results`, which are by label. A workload that was left out gets one if it fails.
pub(super) async fn check(
    args: &AdoptArgs,
    shutdown: &Shutdown,
    mut all: Vec<Expected<'_>>,
    results: &mut Vec<(String, CommandResult<Outcome>)>,
) {
    // A failed adoption has said what became of its workload.
    all.retain(|one| {
        !results.iter().any(|(label, result)| *label == one.label && !result.as_ref().is_ok_and(Outcome::is_success))
    });
    let failures =
        iter(&all).map(|one| one.failure(args, shutdown)).buffered(PREFLIGHT_CONCURRENCY).collect::<Vec<_>>().await;

    for (one, failure) in all.into_iter().zip(failures) {
        if let Some(result) = failure.transpose() {
            results.retain(|(label, _)| *label != one.label);
            results.push((one.label, result));
        }
    }
}

impl<'a> Expected<'a> {
    pub(super) fn new(session: &'a Session, label: &str, workload: &WorkloadView, values: &ContainerResources) -> Self {
        // New pods get the injector's values for an injected container.
        let values = values.settings().filter(|value| workload.template.contains_key(&value.slot.container)).collect();
        Self {
            session,
            label: label.to_owned(),
            workload: workload.clone(),
            values,
            keeps_pods: true,
            awaits_manifest: false,
            is_bystander: false,
            unpassed: Vec::new(),
            in_git: ContainerResources::new(),
        }
    }

    /// The deploy fails if the template gets one of `unpassed`, or if a later sync would bring one from `in_git`.
    pub(super) fn without(self, unpassed: Vec<Setting>, in_git: ContainerResources) -> Self {
        Self { unpassed, in_git, ..self }
    }

    /// See [`Concern::Bystander`].
    pub(super) fn bystander(self, unpassed: Vec<Setting>) -> Self {
        Self { is_bystander: true, unpassed, ..self }
    }

    fn concern(&self, args: &AdoptArgs) -> Concern {
        if self.is_bystander {
            Concern::Bystander
        } else if args.selection.names().is_empty() {
            Concern::Selected
        } else {
            Concern::Named
        }
    }

    /// It is judged at whatever values the deploy brings, which may be a fix.
    pub(super) fn not_held(self) -> Self {
        Self { keeps_pods: false, ..self }
    }

    /// Its undo is deployed without a hold.
    pub(super) fn restarted(self) -> Self {
        Self { awaits_manifest: true, ..self.not_held() }
    }

    /// Returns whether the template has got the values within `--hold-timeout`.
    async fn await_manifest(&self, args: &AdoptArgs, shutdown: &Shutdown) -> CommandResult<bool> {
        let deadline = Instant::now() + args.hold_timeout;
        let mut has_waited = false;
        let reference = &self.workload.reference;
        while !self.session.cluster.workload(reference).await?.is_some_and(|live| live.template.gives_all(&self.values))
        {
            if Instant::now() >= deadline || shutdown.reason().is_some() {
                return Ok(false);
            }
            if !std::mem::replace(&mut has_waited, true) {
                inform(&[format!("waiting until the manifest of {} is applied", self.label)]);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Names what is wrong, and returns the outcome if that fails the command.
    async fn failure(&self, args: &AdoptArgs, shutdown: &Shutdown) -> CommandResult<Option<Outcome>> {
        let Self { session, label, workload: before, values, .. } = self;
        if self.awaits_manifest && !self.await_manifest(args, shutdown).await? {
            self.report(&"the template still has the rolled-back values");
            return Ok(Some(Outcome::Unconfirmed));
        }

        let record = session.journal(before).await?.record;
        let time_to_start = record.run.as_ref().map_or(Duration::ZERO, |run| run.started.policy.resize_timeout);
        let deadline = Instant::now() + time_to_start.min(args.hold_timeout);

        let expectation = Expectation {
            before,
            values,
            keeps_pods: self.keeps_pods,
            unpassed: &self.unpassed,
            in_git: &self.in_git,
            concern: self.concern(args),
            allow_unhealthy: args.allow_unhealthy,
        };

        let mut has_waited = false;
        while let Some((workload, pods)) = read_live(&session.cluster, &RecordOwner::of(before)).await? {
            let has_time = Instant::now() < deadline && shutdown.reason().is_none();
            match expectation.judge(Live::of(&workload, pods.iter(), session.clock.now()), &record, has_time) {
                AfterDeploy::Succeeded => break,
                AfterDeploy::OtherValues(deployed) => {
                    let changes = changes(&deployed, std::slice::from_ref(values), "→").join("; ");
                    session.warn(&[format!(
                        "the deploy changed the resources of {label} ({changes}): a normal rollout replaces the pods"
                    )]);
                    return Ok(Some(Outcome::Unconfirmed));
                }
                AfterDeploy::Unpassed(values) => {
                    self.report(&format!("its manifest has {}, whose run has not passed", format_values(&values)));
                    return Ok(Some(Outcome::Unconfirmed));
                }
                AfterDeploy::Failed(problem) => {
                    self.report(&problem);
                    return Ok(Some(Outcome::Unconfirmed));
                }
                AfterDeploy::OldTrouble(problem) => {
                    self.report(&problem);
                    break;
                }
                AfterDeploy::Wait(_) if has_waited => {}
                AfterDeploy::Wait(problem) => inform(&[format!("waiting for new pods of {label}: {problem}")]),
            }
            has_waited = true;
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    fn report(&self, problem: &dyn std::fmt::Display) {
        let status = command("status", &self.workload.reference);
        self.session.warn(&[format!("{}: {problem}", self.label)]);
        self.session.suggest(hint!["for its pods, and the command that helps: ", status]);
    }
}
