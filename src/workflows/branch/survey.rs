//! Reads what the gate needs to decide on each object that a branch changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use super::deployed::{Deployed, Problem};
use super::hazards::{cron_job_objection, hazard_objection, in_place_of_removed, unjudged_objection};
use super::reader::others::OtherSource;
use super::reader::owners::FullReading;
use super::reader::{BranchReader, BranchSource, Reading};
use super::{Chosen, hold};
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::warn;
use crate::cli::ui::{progress, signals};
use crate::clock::Clock as _;
use crate::cluster::resources::namespaces;
use crate::core::model::failed_requests::Read;
use crate::core::model::suggestion::hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::comparison::Running;
use crate::core::preflight::branch::objection::Objection;
use crate::core::preflight::next_pod::TemplateChange;
use crate::core::preflight::recommender::with_injected;
use crate::core::preflight::start_decision::can_roll_back;
use crate::core::record::standing::WorkloadFacts;
use crate::core::review::{Action, Conditions, Decision, Droppable, Gate, Review};
use crate::core::rollout::final_check::{FinalCheck, Live};
use crate::error::{CommandError, CommandResult};
use crate::render::review::{BranchReview, UncheckedFile};
use crate::repository::CONFIG_FILE;
use crate::repository::committed::objects::{ObjectChange, RenderedObject};
use crate::repository::files::is_documentation;
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::selection::Unread;
use crate::workflows::validated_values::WorkloadState;

/// A workload whose source the branch touches.
pub(super) struct Touched {
    pub workload: WorkloadRef,
    pub source: Box<BranchSource>,
    /// `None` if its template does not change.
    pub review: Option<Review>,
}

/// What a branch does to some workloads.
#[expect(clippy::struct_excessive_bools, reason = "independent settings and findings")]
pub(crate) struct Survey {
    pub(super) gate: Gate,
    allow_unhealthy: bool,
    /// That takes a server dry run. Without it, no hazard is read either.
    pub(super) asks_admission: bool,
    /// `--force`.
    pub(super) force: bool,
    /// `--allow-one-way`.
    pub(super) may_add_requests: bool,
    /// `rollout --keep-going` asks nothing more about a workload whose canary has passed.
    pub(super) skips_finished: bool,
    pub(super) touched: Vec<Touched>,
    pub(super) unreadable: Vec<(WorkloadRef, Problem)>,
    /// The changed values of those that are unreadable only because a namesake has as much claim to their manifest.
    pub(super) ambiguous: BTreeMap<WorkloadRef, Droppable>,
    pub(super) removed: Vec<WorkloadRef>,
    /// The workloads of which only a revision changes that the clone lacks.
    unknown: Vec<(WorkloadRef, Review)>,
    /// The workloads whose source is in the repository and unchanged.
    pub(super) untouched: Vec<WorkloadRef>,
    /// Those of which it has no known source.
    pub(super) without_source: Vec<WorkloadRef>,
    /// The sources of `CronJob`s and custom resources that the branch touches.
    pub(super) other_sources: Vec<OtherSource>,
    /// The other objects that the merge changes.
    pub(super) outside: BTreeMap<RenderedObject, ObjectChange>,
    /// Those of which everything is selected, and so also the objects of other kinds.
    pub(super) whole_namespaces: BTreeSet<String>,
    /// Those of the selection.
    pub(super) failed_reads: BTreeSet<Read>,
    /// `-A`.
    pub(super) all_namespaces: bool,
    pub(super) chosen: Chosen,
    pub(super) unread: Mutex<Unread>,
    /// A namespace that the branch may change could not be read.
    pub(super) is_partial: bool,
    /// The distinct deployed branches of all workloads.
    pub(super) deployed: Vec<Arc<Deployed>>,
}

impl Survey {
    pub(crate) fn new(gate: Gate, allow_unhealthy: bool) -> Self {
        Self {
            gate,
            allow_unhealthy,
            asks_admission: true,
            force: false,
            may_add_requests: false,
            skips_finished: false,
            touched: Vec::new(),
            unreadable: Vec::new(),
            ambiguous: BTreeMap::new(),
            removed: Vec::new(),
            unknown: Vec::new(),
            untouched: Vec::new(),
            without_source: Vec::new(),
            other_sources: Vec::new(),
            outside: BTreeMap::new(),
            whole_namespaces: BTreeSet::new(),
            failed_reads: BTreeSet::new(),
            all_namespaces: false,
            chosen: Chosen::default(),
            unread: Mutex::default(),
            is_partial: false,
            deployed: Vec::new(),
        }
    }

    pub(super) async fn read_all(
        &mut self,
        session: &Session,
        reader: &BranchReader,
        workloads: Vec<WorkloadRef>,
    ) -> CommandResult<()> {
        Box::pin(self.read(session, reader, &workloads)).await?;
        if self.all_namespaces {
            Box::pin(self.drop_uninvolved(reader)).await?;
        }
        for namespace in self.whole_namespaces.clone() {
            for mut other in Box::pin(reader.other_sources(&namespace)).await? {
                if self.reads_hazards() {
                    let OtherSource { reference, source, .. } = &other;
                    other.objection = Box::pin(cron_job_objection(session, reference, source, self.force)).await?;
                }
                self.add_deployed(&other.source.deployed);
                self.other_sources.push(other);
            }
        }
        // All workloads may be an operator's.
        if self.deployed.is_empty()
            && let Some(deployed) = reader.default_deployed().await?
        {
            self.outside = reader.changed_objects(&deployed).await?;
            if self.other_objects().any(|(_, review)| !review.untested.is_empty()) {
                self.deployed.push(deployed);
            }
        }
        self.read_outside(reader).await?;
        self.retain_suspects(session).await
    }

    /// Reads the sources in turn, because they share renders, and the cluster side by side. `session` must be a snapshot.
    pub(crate) async fn read(
        &mut self,
        session: &Session,
        reader: &BranchReader,
        workloads: &[WorkloadRef],
    ) -> CommandResult<()> {
        let signals = signals::current()?;
        signals.interruptible("interrupted", read_sources_ahead(session, workloads)).await?;

        let mut readings = Vec::new();
        for (index, workload) in workloads.iter().enumerate() {
            progress::update(index + 1, workloads.len());
            let reading = self.read_source(reader, workload).await;
            readings.extend(self.unless_passed(workload, reading)?.map(|reading| (workload, reading)));
        }
        Box::pin(self.read_merged(session, reader, &mut readings)).await?;
        for (workload, full) in &mut readings {
            Box::pin(self.leave_out_namesake(reader, workload, &mut full.reading)).await?;
        }

        let mut sources = Vec::new();
        for (workload, FullReading { reading, .. }) in &mut readings {
            if let Reading::Read(source) = reading {
                source.values.may_add_requests = self.may_add_requests;
                sources.extend((needs_cluster(source) || source.values.changes_template()).then_some(*workload));
            }
        }
        if self.skips_finished {
            session.start_hold_informers(sources.into_iter());
        } else {
            session.start_namespace_informers(sources.into_iter());
        }
        let reviews = readings.iter_mut().map(async |(workload, full)| {
            let Reading::Read(source) = &mut full.reading else { return Ok(None) };
            Ok(self.unless_passed(workload, Box::pin(self.review(session, reader, workload, source)).await)?.flatten())
        });
        let reviews = signals.interruptible("interrupted", read_concurrently(reviews)).await??;

        for ((workload, reading), review) in readings.into_iter().zip(reviews) {
            if !self.unread.get_mut().unwrap_or_else(PoisonError::into_inner).namespaces.contains(&workload.namespace) {
                self.add(workload.clone(), reading, review);
            }
        }
        Ok(())
    }

    async fn read_source(&self, reader: &BranchReader, workload: &WorkloadRef) -> CommandResult<FullReading> {
        match self.gate {
            Gate::Rollout { .. } | Gate::Merge { .. } => Box::pin(reader.read_with_owners(workload)).await,
            // It passes what is unreadable, so a doubt about an owner would hide the values that can be read.
            Gate::Commit => Ok(Box::pin(reader.read(workload, false)).await?.into()),
        }
    }

    /// With `-A`, a forbidden read is only named.
    pub(super) fn unless_passed<T>(
        &self,
        workload: &WorkloadRef,
        result: CommandResult<T>,
    ) -> CommandResult<Option<T>> {
        match result {
            Err(error) if self.all_namespaces && error.is_forbidden() => {
                self.unread
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .namespaces
                    .insert(workload.namespace.clone());
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn add(&mut self, workload: WorkloadRef, full: FullReading, mut review: Option<Review>) {
        let FullReading { reading, unknown_revision } = full;
        match reading {
            Reading::Absent => self.without_source.push(workload),
            Reading::Unreadable(problem) => self.unreadable.push((workload, problem)),
            Reading::Removed(deployed) => {
                self.add_deployed(&deployed);
                self.removed.push(workload);
            }
            Reading::Untouched(deployed) => {
                self.add_deployed(&deployed);
                match unknown_revision {
                    Some(revision) => {
                        self.unknown.push((workload, self.with_unknown_revision(None, revision, &deployed)));
                    }
                    None => self.untouched.push(workload),
                }
            }
            Reading::Read(source) => {
                self.add_deployed(&source.deployed);
                if let Some(revision) = unknown_revision {
                    review = Some(self.with_unknown_revision(review, revision, &source.deployed));
                }
                if let Some(review) = &mut review {
                    review.has_other_image = source.delivery.other_image.is_some();
                }
                self.touched.push(Touched { workload, source, review });
            }
        }
    }

    fn with_unknown_revision(&self, review: Option<Review>, revision: String, deployed: &Deployed) -> Review {
        let is_refused = self.refuses_unchecked() && !deployed.is_only_undone();
        let objection = is_refused.then(|| Objection::UnknownRevision(revision.clone()));
        Review::with_unknown_revision(review, revision).refused_for(objection)
    }

    /// Whether a decrease that kapr cannot judge stops the command.
    pub(super) const fn refuses_unchecked(&self) -> bool {
        matches!(self.gate, Gate::Merge { .. }) && !self.force
    }

    fn reads_hazards(&self) -> bool {
        self.asks_admission && self.gate != Gate::Commit
    }

    async fn review(
        &self,
        session: &Session,
        reader: &BranchReader,
        workload: &WorkloadRef,
        source: &mut BranchSource,
    ) -> CommandResult<Option<Review>> {
        if !needs_cluster(source) && !source.values.changes_template() {
            return Ok(Review::of_other_changes(&source.values));
        }
        let present = WorkloadState::find(session, workload).await?;
        if let Some(error) = present.pods_error {
            return Err(error.into());
        }
        let Some(live) = &present.workload else { return Ok(None) };
        let running = Running::of(live, &present.pods, &present.record, &present.standing);
        reader.find_lost_increases(workload, &running, source).await?;
        let branch = &source.values;
        if !needs_cluster(source) {
            return Ok(Review::of_other_changes(branch));
        }

        let facts = &WorkloadFacts::of(live, &present.pods, &present.record);
        let Some(review) = Review::of(branch, facts) else { return Ok(None) };
        source.values.is_finished = self.skips_finished
            && review.decision == Decision::Validated
            && FinalCheck::is_finished(facts, &review.target, session.clock.now());
        if source.values.is_finished {
            return Ok(Some(review));
        }

        let conditions = self.conditions(session, &present, facts, &review, source).await?;
        let mut review = review.under(conditions);
        if source.is_undo || present.is_undoing() && review.decision == Decision::Validated {
            return Ok(Some(review));
        }

        if self.refuses_unchecked() && review.new_pods().is_some() {
            let doubts = source.doubts.harmful(review.has_decrease());
            review = review.refused_for(doubts.text().map(Objection::Unchecked));
        }
        if self.reads_hazards() && review.new_pods().is_some() {
            review = Box::pin(self.with_hazards(session, &present, review, source)).await?;
        }
        Ok(Some(review))
    }

    /// Judges the values that arrive without a hold. That includes those which take the place of removed ones.
    async fn with_hazards(
        &self,
        session: &Session,
        present: &WorkloadState,
        review: Review,
        source: &BranchSource,
    ) -> CommandResult<Review> {
        let BranchSource { values: branch, after: manifest, .. } = source;
        let replacements = in_place_of_removed(session, &present.reference, &branch.base, &branch.head).await;
        let values = review.changes.settings().chain(replacements.settings()).collect();

        let objection = if !replacements.is_empty() {
            unjudged_objection(session, present, &values, manifest, self.force).await?
        } else if review.is_deployed_unheld() {
            hazard_objection(session, present, &values, manifest, self.force).await
        } else {
            None
        };
        Ok(review.with_replacements(&replacements).refused_for(objection))
    }

    async fn conditions(
        &self,
        session: &Session,
        present: &WorkloadState,
        facts: &WorkloadFacts<'_>,
        review: &Review,
        source: &BranchSource,
    ) -> CommandResult<Conditions> {
        let WorkloadState { record, pods, standing, .. } = present;
        let live = facts.workload;
        let mut conditions = Conditions::default();
        if !self.allow_unhealthy {
            conditions.unhealthy = Live::of(facts, session.clock.now()).unhealthy_at(&standing.values());
            conditions.can_roll_back = record.run.as_ref().is_some_and(can_roll_back);
        }
        conditions.obstacle =
            Box::pin(hold::obstacle(session, present, review, &source.after, self.gate, self.allow_unhealthy)).await?;
        let values = review.values_to_admit();
        // The preflight of a hold asks admission too, whatever the flags.
        let is_forced = self.force && matches!(self.gate, Gate::Merge { .. });
        if self.asks_admission && !is_forced && !values.is_empty() {
            let change = TemplateChange::new(live, pods, standing, &values);
            let next_pod = match self.gate {
                Gate::Merge { .. } => session.preflight().require_next_pod(live, &change).await?,
                Gate::Rollout { .. } | Gate::Commit => session.preflight().try_next_pod(live, &change).await,
            };
            conditions.admission = next_pod.objection;
        }
        let of_namespace = namespaces::annotations(&session.connection.read, &live.reference.namespace).await;
        let annotations = live.annotations.clone().or(&of_namespace.unwrap_or_default());
        let containers = with_injected(&live.template, pods.iter());
        conditions.pin_violations = annotations.pin_violations(&containers, &review.changes);
        Ok(conditions)
    }

    /// Those of the workloads whose source was read.
    pub(crate) fn reviews(&self) -> impl Iterator<Item = (&WorkloadRef, &Review)> {
        let touched = self.touched.iter().filter_map(|touched| Some((&touched.workload, touched.review.as_ref()?)));
        touched.chain(self.unknown.iter().map(|(workload, review)| (workload, review)))
    }

    /// The decision on every object that the merge changes.
    pub(super) fn decisions(&self) -> BranchReview {
        let mut objects =
            self.reviews().map(|(workload, review)| (workload.into(), review.clone())).collect::<Vec<_>>();
        objects.extend(self.removed.iter().map(|workload| (workload.into(), Review::removed())));
        for (workload, problem) in &self.unreadable {
            objects.push((workload.into(), Review::unreadable(problem.message.clone())));
        }
        objects.extend(self.other_objects());
        BranchReview {
            checkout: self.deployed.first().map(|deployed| deployed.checkout),
            objects,
            not_checked: self.not_checked(),
            has_namespaces: self.has_namespaces(),
            ..BranchReview::default()
        }
    }

    /// The changed files that no decision accounts for.
    pub(super) fn not_checked(&self) -> BTreeSet<UncheckedFile> {
        let decided = self.other_objects().filter(|(_, review)| !review.untested.is_empty());
        let mut checked = decided.filter_map(|(object, _)| object.source).collect::<BTreeSet<_>>();
        checked.extend(self.touched.iter().flat_map(|touched| touched.source.rendered_files.iter().cloned()));
        checked.extend(self.other_sources.iter().flat_map(|other| other.source.rendered_files.iter().cloned()));
        checked.insert(CONFIG_FILE.to_owned());
        let mut files = BTreeSet::new();
        for deployed in &self.deployed {
            for file in deployed.changed.difference(&checked) {
                let mentions_resources = deployed.with_resources.contains(file) && !is_documentation(file);
                files.insert(UncheckedFile { file: file.clone(), mentions_resources });
            }
        }
        files
    }

    /// Names every object that the gate refuses.
    pub(super) fn refusal(&self, headline: &str) -> Option<CommandError> {
        let refused = self.reviews().filter_map(|(workload, review)| {
            let Action::Refuse(objection) = self.gate.action(review) else { return None };
            Some(self.placed(objection.into_error(workload.clone()).into(), workload))
        });
        let others = self.refusals_of_other_kinds();
        let unread = (self.is_partial && self.gate.requires_canary())
            .then(|| CommandError::refused("it may change a namespace that you may not read"));
        combined(headline, self.unreadable_error().into_iter().chain(refused).chain(others).chain(unread).collect())
    }

    /// With `-A`, an error about a workload needs its namespace.
    pub(super) fn placed(&self, error: CommandError, workload: &WorkloadRef) -> CommandError {
        if self.has_namespaces() { error.in_namespace(&workload.namespace) } else { error }
    }

    fn add_deployed(&mut self, deployed: &Arc<Deployed>) {
        if !self.deployed.contains(deployed) {
            self.deployed.push(deployed.clone());
        }
    }
}

/// Whether the record and the pods can matter.
fn needs_cluster(source: &BranchSource) -> bool {
    source.values.has_changes() || matches!(source.values.checkout, Checkout::Merged { .. })
}

pub(super) fn warn_unchecked(workload: &WorkloadRef, failure: &CommandError) {
    warn(&[hint![format!("{workload} is not checked: "), failure.message()]]);
}

/// One refusal with the messages and hints of all.
pub(crate) fn combined(headline: &str, errors: Vec<CommandError>) -> Option<CommandError> {
    let problems = errors.iter().map(CommandError::message).reduce(|all, next| hint![all, "; ", next])?;
    let mut refusal = CommandError::refused(hint![headline, ": ", problems]);
    for hint in errors.into_iter().flat_map(|error| error.hints) {
        if !refusal.hints.contains(&hint) {
            refusal.hints.push(hint);
        }
    }
    Some(refusal)
}
