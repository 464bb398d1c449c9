//! Waits for the templates that the deploy should change, and compares every workload in its reach with what it ran with.
//!
//! | the workload | kapr waits for its template | otherwise |
//! |---|---|---|
//! | is not held, and the branch or its undo is the reason for the command | for `--hold-timeout` | exit code 8 |
//! | is changed by the checkout, and Argo CD or Flux syncs it | for [`SYNC_TIME`] | a warning |
//! | is any other | not at all, because the command need not deploy it | |
//!
//! Other people change workloads at the same time. A change to something that the repository does not render is not the
//! deploy's, and is only named.
//!
//! Pods are then checked if the workload has validated values. That waits if no pod is ready, or if only pods that the
//! deploy is replacing are unhealthy. Its limit is the run's `--resize-timeout` or the default one, and at most `--hold-timeout`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::before_deploy::{Outlook, WorkTree};
use super::{AdoptArgs, label};
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::inform;
use crate::clock::Clock as _;
use crate::core::base::name_list::name_list;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, format_values, restrict_to_keys};
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::branch::comparison::{Findings, Lowering};
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::WorkloadFacts;
use crate::core::review::MAX_FIELDS;
use crate::core::rollout::final_check::Live;
use crate::core::rollout::outcome::Outcome;
use crate::engine::Shutdown;
use crate::engine::final_check::read_live;
use crate::error::CommandResult;
use crate::render::deploy;
use crate::render::rollout::wording::changes;
use crate::store::RecordOwner;
use crate::workflows::branch::forecast::{Source, Watched, harm};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The default interval at which Argo CD looks for new commits.
const SYNC_TIME: Duration = Duration::from_mins(3);

/// The most workloads that a line names.
const MAX_NAMES: usize = 20;

/// What the selection expects of a workload.
pub(super) struct Expected {
    /// The values that it should have after the deploy.
    pub values: ContainerResources,
    pub role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It is held, or its template has the values, so other values are a failure.
    KeepsPods,
    /// No hold has waited for its manifest, which must bring the values.
    AwaitsManifest,
}

/// What the deploy has done besides the adoptions.
#[derive(Default)]
pub(super) struct Aftermath {
    /// By label.
    pub failures: BTreeMap<String, CommandResult<Outcome>>,
    /// Some workload's pods were replaced, or may still be.
    pub has_restarts: bool,
}

/// A workload and its pods.
struct Present {
    workload: WorkloadView,
    pods: Vec<PodView>,
}

struct Subject<'a> {
    args: &'a AdoptArgs,
    outlook: &'a Outlook<'a>,
    before: &'a Watched,
    label: String,
    expected: Option<&'a Expected>,
    shutdown: &'a Shutdown,
}

/// `expected` is by label. `failed` are the labels of the adoptions that have said what became of their workloads.
pub(super) async fn check(
    args: &AdoptArgs,
    outlooks: &[Outlook<'_>],
    expected: &BTreeMap<String, Expected>,
    failed: &[&String],
    shutdown: &Shutdown,
) -> Aftermath {
    let mut subjects = Vec::new();
    for outlook in outlooks {
        subjects.extend(outlook.workloads.iter().filter_map(|before| {
            let label = label(args, outlook.session, &before.live.reference);
            let expected = expected.get(&label);
            (!failed.contains(&&label)).then_some(Subject { args, outlook, before, label, expected, shutdown })
        }));
    }
    let late = await_templates(&subjects, shutdown).await;

    let mut aftermath = Aftermath::default();
    let mut restarted = Vec::new();
    for outlook in outlooks {
        let snapshot = &outlook.session.read_only_snapshot();
        let own = subjects.iter().filter(|subject| std::ptr::eq(subject.outlook, outlook)).collect::<Vec<_>>();
        snapshot.start_pod_informers(own.iter().map(|subject| &subject.before.live.reference));
        let verdicts =
            own.iter().map(async |subject| Ok(Box::pin(subject.judge(snapshot, late.contains(&&subject.label))).await));

        for (subject, verdict) in own.iter().zip(read_concurrently(verdicts).await.unwrap_or_default()) {
            let is_restarted = verdict.as_ref().is_ok_and(|verdict| verdict.is_restarted);
            restarted.extend(is_restarted.then_some(&subject.label));
            aftermath.has_restarts |= is_restarted || verdict.as_ref().is_ok_and(|verdict| verdict.is_pending);
            if !verdict.as_ref().is_ok_and(|verdict| !verdict.has_failed) {
                aftermath.failures.insert(subject.label.clone(), verdict.map(|_| Outcome::Unconfirmed));
            }
        }
    }
    if !restarted.is_empty() {
        inform(&[format!("the deploy replaces the pods of {}", name_list(&restarted, MAX_NAMES))]);
    }
    aftermath
}

/// Returns the labels of those whose templates have not changed in time.
async fn await_templates<'a>(subjects: &'a [Subject<'a>], shutdown: &Shutdown) -> Vec<&'a String> {
    let began = Instant::now();
    let mut waiting = subjects.iter().filter_map(|subject| Some((subject, subject.patience()?))).collect::<Vec<_>>();
    let mut late = Vec::new();
    let mut has_said_so = false;
    loop {
        let arrivals =
            read_concurrently(waiting.iter().map(async |(subject, _)| Ok(subject.has_arrived().await))).await;
        let mut arrivals = arrivals.unwrap_or_default().into_iter();
        waiting.retain(|_| arrivals.next() != Some(true));
        let is_over = |(_, patience): &mut (_, Duration)| began.elapsed() >= *patience || shutdown.reason().is_some();
        late.extend(waiting.extract_if(.., is_over).map(|(subject, _)| &subject.label));
        if waiting.is_empty() {
            return late;
        }

        if !std::mem::replace(&mut has_said_so, true) {
            let names = name_list(waiting.iter().map(|(subject, _)| &subject.label), MAX_NAMES);
            inform(&[format!("waiting until the manifest of {names} is applied")]);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The view of a template lacks its ordinary init containers, so any change of it stands for their values.
fn has_values(live: &WorkloadView, before: &WorkloadView, values: &ContainerResources) -> bool {
    values.settings().all(|value| {
        let is_shown = live.template.contains_key(&value.slot.container);
        if is_shown { live.template.gives(&value) } else { live.has_other_template_than(before) }
    })
}

#[derive(Default)]
struct Verdict {
    has_failed: bool,
    is_restarted: bool,
    /// It is gone, or the checkout changes its template and no deploy has done so yet.
    is_pending: bool,
}

impl Subject<'_> {
    /// The values that must arrive.
    fn required_values(&self) -> Option<&ContainerResources> {
        self.expected.filter(|expected| expected.role == Role::AwaitsManifest).map(|expected| &expected.values)
    }

    fn is_changed_by_checkout(&self) -> bool {
        self.before.forecast.as_ref().is_some_and(|forecast| forecast.changes_template)
    }

    /// How long to wait for its template.
    fn patience(&self) -> Option<Duration> {
        if self.required_values().is_some() {
            return Some(self.args.hold_timeout);
        }
        (self.before.is_synced() && self.expected.is_none() && self.is_changed_by_checkout())
            .then(|| SYNC_TIME.min(self.args.hold_timeout))
    }

    async fn has_arrived(&self) -> bool {
        match self.outlook.session.cluster.workload(&self.before.live.reference).await {
            Ok(Some(live)) => match self.required_values() {
                Some(values) => has_values(&live, &self.before.live, values),
                None => live.has_other_template_than(&self.before.live),
            },
            Ok(None) => true,
            Err(_) => false,
        }
    }

    /// Names what is wrong.
    async fn judge(&self, snapshot: &Session, is_late: bool) -> CommandResult<Verdict> {
        let Some(workload) = snapshot.cluster.get_cached(&self.before.live.reference).await? else {
            self.outlook.session.warn(&[format!("{} no longer exists", self.label)]);
            let is_pending = self.outlook.repository().is_none() || self.before.source == Source::Concerned;
            return Ok(Verdict { is_pending, ..Verdict::default() });
        };
        let pods = snapshot.cluster.cached_pods(&workload).await?;
        let present = Present { workload, pods };
        let is_recreated = present.workload.uid != self.before.live.uid;
        let is_changed = is_recreated || present.workload.has_other_template_than(&self.before.live);
        if is_changed && !Box::pin(self.may_be_changed_by_deploy(snapshot)).await? {
            inform(&[format!(
                "{} has changed meanwhile, to something that this repository does not render",
                self.label
            )]);
            return Ok(Verdict::default());
        }

        let facts = WorkloadFacts::of(&present.workload, &present.pods, &self.before.state.record);
        let is_restarted = is_changed && Live::of(&facts, snapshot.clock.now()).is_replacing(&self.before.state.pods);
        let is_pending = !is_changed && self.is_changed_by_checkout() && self.expected.is_none();

        let has_failed = if is_changed {
            Box::pin(self.has_gone_back(snapshot)).await? | self.is_harmed(&present.workload).await?
        } else {
            self.will_be_harmed()
        };
        if is_late && let Some(values) = self.required_values() {
            self.report(&format!("its manifest was not applied: the template lacks {}", format_values(values)));
            return Ok(Verdict { has_failed: true, is_restarted, is_pending });
        }
        if is_late {
            self.outlook.session.warn(&[format!("{}: the checkout changes it, but no sync has come yet", self.label)]);
        }
        let has_failed = has_failed || Box::pin(self.has_pod_trouble(present)).await?;
        Ok(Verdict { has_failed, is_restarted, is_pending })
    }

    async fn may_be_changed_by_deploy(&self, snapshot: &Session) -> CommandResult<bool> {
        let Some(WorkTree { git, reader }) = self.outlook.repository() else { return Ok(true) };
        if self.expected.is_some() || self.before.source == Source::Concerned || self.before.problem.is_some() {
            return Ok(true);
        }

        // No render shows what is not committed.
        let dirty = if self.before.is_synced() { Vec::new() } else { git.dirty().await? };
        let manifest = Box::pin(reader.merged_manifest(&self.before.live.reference)).await?.ok().flatten();
        let is_edited = manifest.is_some_and(|manifest| dirty.iter().any(|file| manifest.files.contains(file)));
        Ok(is_edited || Box::pin(reader.may_have_deployed(self.before, snapshot)).await?)
    }

    /// Names what a stale checkout has taken back, and kapr has not restored.
    async fn has_gone_back(&self, snapshot: &Session) -> CommandResult<bool> {
        // Another release is rendered only now that the deploy has changed it.
        let is_unread = !self.before.is_in_reach && !self.before.is_synced() && !self.args.force.force;
        let unread = match self.outlook.checkout.filter(|_| is_unread) {
            Some(checkout) => Box::pin(checkout.reader.taken_back(&self.before.live.reference)).await?,
            None => None,
        };
        let Some(stale) = self.outlook.stale.get(&self.label).or(unread.as_ref()) else { return Ok(false) };

        let arrived = snapshot.cluster.template_manifest(&self.before.live.reference).await?;
        let fields = stale.template.taken_back(&stale.live, &arrived);
        if fields.is_empty() {
            return Ok(false);
        }

        let session = self.outlook.session;
        session.warn(&[format!("{}: the deploy has taken back {}", self.label, name_list(fields, MAX_FIELDS))]);
        session.suggest(format!("merge {} into this checkout, and deploy again", stale.deployed_branch).into());
        Ok(true)
    }

    /// Only `--hold` gets here with a harmful checkout. A later sync would bring its values.
    fn will_be_harmed(&self) -> bool {
        let is_harmful = self.before.forecast.as_ref().is_some_and(|forecast| forecast.findings.is_harmful());
        if is_harmful {
            self.report(&"the checkout still has a manifest that would harm it");
        }
        is_harmful
    }

    async fn is_harmed(&self, after: &WorkloadView) -> CommandResult<bool> {
        let Watched { running, forecast, live, .. } = self.before;
        let session = self.outlook.session;
        let mut findings = running.compare(&after.template, None);
        if let Some(checkout) =
            self.outlook.checkout.filter(|_| findings.is_harmful() || !findings.decreases.is_empty())
        {
            let reader = &checkout.reader;
            let deployed = match forecast.as_ref().filter(|forecast| forecast.changes_template) {
                Some(forecast) => Some(forecast.deployed.clone()),
                None => Box::pin(reader.values_at(&live.reference, &reader.head)).await?,
            };
            if let Some(deployed) = deployed {
                findings =
                    Box::pin(reader.compare_deploy(&live.reference, running, &deployed, &after.template)).await?;
            }
        }

        if findings != Findings::default() {
            findings.excuse_runs_since(&self.before.state.record, &session.journal(after).await?.record);
        }

        let is_announced =
            |one: &Lowering| forecast.as_ref().is_some_and(|known| known.findings.decreases.contains(one));
        findings.decreases.retain(|decrease| !is_announced(decrease));
        if !findings.decreases.is_empty() {
            let decreases = Lowering::list(&findings.decreases);
            session.warn(&[format!("{}: the deploy has lowered {decreases}, without a canary", self.label)]);
        }
        let Some(error) = harm(self.before, &self.label, &findings, false) else { return Ok(false) };
        session.warn(&[error.error.to_string()]);
        if findings.lost.is_empty() {
            session.suggest(hint!["to inspect its pods: ", command("status", &live.reference)]);
        } else {
            session.suggest(deploy::keep(&live.reference, &findings.lost));
        }
        Ok(true)
    }

    /// Whether a workload with validated values has lost them, or is unhealthy with them.
    async fn has_pod_trouble(&self, first: Present) -> CommandResult<bool> {
        let Self { args, before, outlook: Outlook { session, .. }, .. } = self;
        let has_new_values = first.workload.template != before.live.template;
        let standing = before.state.standing.values();
        let is_concerned = has_new_values || self.outlook.selected.contains(&before.live.reference);
        let Some(values) = self.expected.map(|expected| &expected.values).or_else(|| is_concerned.then_some(&standing))
        else {
            return Ok(false);
        };
        // New pods get the injector's values for an injected container.
        let values: ContainerResources =
            values.settings().filter(|value| before.live.template.contains_key(&value.slot.container)).collect();
        if values.is_empty() {
            return Ok(false);
        }

        let record = session.journal(&before.live).await?.record;
        let of_run = record.run.as_ref().map(|run| run.started.policy.resize_timeout);
        let time_to_start = of_run.unwrap_or_else(|| Policy::default().resize_timeout);
        let deadline = Instant::now() + time_to_start.min(args.hold_timeout);
        let mut has_waited = false;
        let mut next = Some(first);
        while let Some(Present { workload, pods }) = next {
            let has_other_values = has_new_values && !workload.template.gives_all(&values);
            let deployed =
                if has_other_values { restrict_to_keys(&workload.template, &values) } else { values.clone() };
            if has_other_values && self.expected.is_some_and(|expected| expected.role == Role::KeepsPods) {
                let changes = changes(&deployed, std::slice::from_ref(&values)).join("; ");
                session.warn(&[format!(
                    "the deploy changed the resources of {} ({changes}): a normal rollout replaces the pods",
                    self.label
                )]);
                return Ok(true);
            }

            let facts = WorkloadFacts::of(&workload, &pods, &record);
            let live = Live::of(&facts, session.clock.now());
            let Some(problem) = live.after_deploy(&deployed, args.allow_unhealthy) else { break };
            // Old trouble must not fail a pipeline for the other workloads.
            let is_old = !has_new_values && args.selection.names().is_empty();
            let has_time = Instant::now() < deadline && self.shutdown.reason().is_none();
            if is_old || !has_time || !live.may_recover(&before.live, &deployed, args.allow_unhealthy) {
                self.report(&problem);
                return Ok(!is_old);
            }
            if !std::mem::replace(&mut has_waited, true) {
                inform(&[format!("waiting for new pods of {}: {problem}", self.label)]);
            }
            sleep(POLL_INTERVAL).await;
            let read = read_live(&session.cluster, &RecordOwner::of(&before.live)).await?;
            next = read.map(|(workload, pods)| Present { workload, pods });
        }
        Ok(false)
    }

    fn report(&self, problem: &dyn std::fmt::Display) {
        let status = command("status", &self.before.live.reference);
        self.outlook.session.warn(&[format!("{}: {problem}", self.label)]);
        self.outlook.session.suggest(hint!["to inspect its pods: ", status]);
    }
}
