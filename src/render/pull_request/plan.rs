//! A plan, and the decisions and runs of its branch, as the text of a pull request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::advice::{corrections, details_command, merge_warning};
use super::layout::Sections;
use super::{ValueRow, changed_requests, code, prose, total};
use crate::core::analysis::usage::UsageHistory;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, Resources, Slot, format_values};
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::spans_namespaces;
use crate::core::preflight::branch::objection::Unvalidated;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::startup::NOT_TESTED;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::evidence::{CheckResult, Checks};
use crate::core::record::run::pause::Pause;
use crate::core::record::standing::lowered;
use crate::core::record::stored_text::commits::explanation_in;
use crate::core::review::{Decision, MAX_FIELDS, Review};
use crate::core::rollout::fleet::starts::Start;
use crate::core::status::report::{Prices, RequestsChange};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::plan::shown_share;
use crate::render::plan::{MANUAL_PAUSE, current_values, pod_messages};
use crate::render::pools::Pools;
use crate::render::review::{BranchReview, BranchRun, ChangedObject};
use crate::render::rollout::caveats::{Detail, ONE_REPLICA};
use crate::render::rollout::checks;
use crate::render::term::text::plural;

/// The preflight of one run.
pub(crate) struct PlannedRun<'a> {
    /// Set if the command has several.
    pub context: Option<&'a str>,
    pub spec: &'a RunSpec,
    pub report: &'a PreflightReport,
    pub start: Start,
}

/// A shorter history cannot show that a nightly peak recurs.
const MIN_HISTORY: Duration = Duration::from_hours(48);

const ONLY_RESIZES: &str = "The table counts only the resizes that are still to come.";

struct Text {
    flags: ConnectionFlags,
    workloads: usize,
    change: RequestsChange,
    /// Of one pod of each `CronJob`. It runs only at times, so it has no monthly cost.
    job_change: RequestsChange,
    /// By HPAs. `None` if that is unknown for any workload.
    added_pods: Option<u64>,
    sections: Sections,
}

/// `problems` are why the plan is refused or incomplete. `warnings` are about the plan as a whole.
pub(crate) fn markdown(
    branches: &[BranchReview],
    plans: &[PlannedRun<'_>],
    problems: &[Hint],
    warnings: &[Hint],
    prices: Option<&Prices>,
    pools: Option<&Pools>,
    flags: &ConnectionFlags,
) -> String {
    let flags = flags.only_context();
    let mut text = Text {
        flags: flags.clone(),
        workloads: 0,
        change: RequestsChange::default(),
        job_change: RequestsChange::default(),
        added_pods: Some(0),
        sections: Sections::new(),
    };
    text.sections.refusals.add("The plan", flags.messages(problems));
    text.sections.risks.add("The plan", flags.messages(warnings));
    for branch in branches {
        text.add_branch(branch, plans, !problems.is_empty());
    }
    let has_namespaces = branches.iter().any(|branch| branch.has_namespaces)
        || spans_namespaces(plans.iter().map(|plan| &plan.spec.recommendation.workload));
    let mut names = BTreeSet::new();
    for plan in plans {
        let label = plan.spec.recommendation.workload.label(has_namespaces);
        let name = &name(&label, plan.context);
        if plan.spec.branch.is_none() {
            text.add_target(name, plan);
        }
        text.add_findings(name, plan);
        text.add_checks(name, plan);
        names.insert(name.clone());
    }
    text.sections.risks.abbreviate(&names);
    text.sections.notes.abbreviate(&names);

    if let Some(pools) = pools.filter(|pools| pools.call_for_attention()) {
        text.sections.nodes = pools.table();
        text.sections.notes.add("Nodes", pools.caveat().into_iter().chain([ONLY_RESIZES]));
    }
    text.sections.corrections = corrections(branches, text.workloads > 0, &flags);

    let headline = text.total(prices) + &merge_warning(branches, &flags);
    text.sections.into_document(headline, &flags.message(details_command(branches)))
}

fn name(object: &str, context: Option<&str>) -> String {
    code(&context.map_or_else(|| object.to_owned(), |context| format!("{object} ({context})")))
}

impl Text {
    fn total(&self, prices: Option<&Prices>) -> String {
        let autoscaling = match self.added_pods {
            Some(0) => String::new(),
            Some(pods) => format!("That includes the pods that an HPA will add: about {pods}.\n"),
            None => "An HPA may add pods, so this may free less.\n".to_owned(),
        };
        let of_jobs = changed_requests(&self.job_change).join(", ");
        let jobs = if of_jobs.is_empty() { of_jobs } else { format!(" While each CronJob runs a pod: {of_jobs}.") };
        format!("{}{jobs}\n{autoscaling}", total(self.workloads, &self.change, prices).trim_end())
    }

    fn add_branch(&mut self, branch: &BranchReview, plans: &[PlannedRun<'_>], has_problems: bool) {
        let context = branch.context.as_deref();
        self.sections.risks.add("The branch", self.flags.messages(&branch.warnings));
        for (object, review) in &branch.objects {
            // Only an object of the selection has values, and it needs no file to tell it apart.
            let label = if review.after.is_empty() { branch.name_of(object) } else { branch.label_of(object) };
            let name = &name(&label, context);
            let namespace = object.namespace.as_deref().unwrap_or_default();
            let is_own = |plan: &&PlannedRun<'_>| {
                plan.context == context && ChangedObject::from(&plan.spec.recommendation.workload) == *object
            };
            let plan = plans.iter().find(is_own);
            let usage = plan.map_or(&[][..], |plan| &plan.report.usage_history);
            self.add_decision(name, review, plan);
            self.add_unknowns(name, review, plan);
            let lacks_plan = has_problems && plan.is_none() && matches!(review.decision, Decision::NeedsCanary(_));
            let is_refused = lacks_plan || matches!(review.decision, Decision::Refused(_));
            let counts = review.before != review.after && !is_refused;
            if counts && object.kind == "CronJob" {
                self.workloads += 1;
                self.sections.namespaces.get(namespace).workloads += 1;
                self.job_change = self.job_change.plus(review.requests);
            } else if counts {
                self.add_to_total(namespace, review.requests, plan);
            }
            self.add_changes(name, branch, object, review, usage);
        }
        for unchecked in &branch.not_checked {
            if unchecked.mentions_resources {
                self.sections.risks.add(&code(&unchecked.file), ["changes CPU or memory, and is not checked"]);
            } else {
                self.sections.notes.add(&code(&unchecked.file), ["not checked"]);
            }
        }
        let (passed, others) = branch.runs.iter().partition::<Vec<_>, _>(|run| run.summary.is_validated());
        for run in others.into_iter().chain(passed) {
            let review = branch.objects.iter().find(|one| one.0 == ChangedObject::from(&run.workload));
            let is_outdated = review
                .is_some_and(|(_, review)| !run.summary.started.target.settings().all(|one| review.after.has(&one)));
            let has_other_runs = branch.runs.iter().filter(|other| other.workload == run.workload).count() > 1;
            let name = &name(&run.workload.label(branch.has_namespaces), context);
            self.add_outcome(name, run, is_outdated, has_other_runs);
        }
    }

    /// What preflight cannot say about a cut, because no pod is left to resize.
    fn add_unknowns(&mut self, name: &str, review: &Review, plan: Option<&PlannedRun<'_>>) {
        let cuts = lowered(&review.changes, [&review.before]);
        match plan {
            None if !cuts.is_empty() && matches!(review.decision, Decision::CannotBeTested(_)) => {
                self.sections
                    .risks
                    .add(name, ["no canary can test this decrease, and it was not compared with the usage"]);
            }
            None if !cuts.is_empty() && matches!(review.decision, Decision::NeedsCanary(_)) => {
                self.sections.risks.add(name, ["the new values were not compared with the usage"]);
            }
            Some(PlannedRun { report, .. }) if !report.plan.has_changes() => {
                if let Some(hpa) = report.hpa_measuring(&cuts) {
                    self.added_pods = None;
                    self.sections
                        .risks
                        .add(name, [format!("{hpa} measures a lowered request, so it adds pods at a lower load")]);
                }
            }
            _ => {}
        }
    }

    /// A refused run counts for nothing.
    fn add_to_total(&mut self, namespace: &str, mut requests: RequestsChange, plan: Option<&PlannedRun<'_>>) {
        if let Some(PlannedRun { spec, report, start, .. }) = plan {
            // The total of a branch is that of its merge, whichever flags its rollout will have.
            let is_held_back = *start == Start::HeldBack && spec.branch.is_none();
            if is_held_back || (*start != Start::AwaitsRoom && !report.errors(spec).is_empty()) {
                return;
            }
            let added = report.pods_added_by_hpa();
            self.added_pods = self.added_pods.zip(added).map(|(so_far, added)| so_far + added);
            let replicas = report.workload.replicas.max(1);
            let with_added = |sum: u64, _| sum.saturating_add((sum / replicas).saturating_mul(added.unwrap_or(0)));
            requests.after = requests.after.combine(requests.after, with_added);
        }
        self.workloads += 1;
        self.change = self.change.plus(requests);

        let namespace = self.sections.namespaces.get(namespace);
        namespace.workloads += 1;
        namespace.change = namespace.change.plus(requests);
    }

    /// `short_name` is that of the workload within its namespace.
    fn add_value(&mut self, namespace: &str, short_name: &str, row: &ValueRow<'_>) {
        self.sections.values.value(row);
        self.sections.namespaces.get(namespace).add(&ValueRow { workload: short_name, ..*row });
        let container = row.container.map_or_else(String::new, |name| format!("{name} "));
        let reason = (!row.reason.is_empty()).then(|| format!("{container}{}: {}", row.key, row.reason));
        self.sections.reasons.add(row.workload, reason);
    }

    fn add_decision(&mut self, name: &str, review: &Review, plan: Option<&PlannedRun<'_>>) {
        match &review.decision {
            // The caveats name a workload outside the selection.
            Decision::NeedsCanary(Unvalidated::New(_)) | Decision::Validated | Decision::OutsideSelection => {}
            Decision::Refused(objection) => self.sections.refusals.add(name, [self.flags.message(objection.message())]),
            // A decrease is among the unknowns.
            Decision::CannotBeTested(_) if plan.is_none() && !lowered(&review.changes, [&review.before]).is_empty() => {
            }
            Decision::CannotBeTested(_) => self.sections.risks.add(name, ["no canary can test this change"]),
            unusual @ Decision::NeedsCanary(_) => {
                self.sections.risks.add(name, [self.flags.message(unusual.message())]);
            }
            unusual => self.sections.notes.add(name, [self.flags.message(unusual.message())]),
        }
        self.add_new_pods(name, review);
        self.sections.risks.add(name, self.flags.messages(review.caveats()));
    }

    fn add_new_pods(&mut self, name: &str, review: &Review) {
        let Some(new_pods) = review.new_pods() else { return };
        let fields = name_list(review.other_change_names(), MAX_FIELDS);
        let effect = self.flags.message(new_pods.message());
        match (new_pods, review.needs_new_pods()) {
            (NewPods::Replaced, false) => {}
            (NewPods::Replaced, true) if fields.is_empty() => {
                self.sections.risks.add(name, ["the merge restarts its pods, even under `adopt`"]);
            }
            (NewPods::Replaced, true) => {
                self.sections.risks.add(name, [format!("the merge restarts its pods, because it changes {fields}")]);
            }
            _ if !new_pods.has_pods() => {
                self.sections.notes.add(name, [format!("the merge reaches no running pod: {effect}")]);
            }
            (_, true) if fields.is_empty() => self.sections.risks.add(name, [effect]),
            (_, true) => self.sections.risks.add(name, [format!("the branch also changes {fields}, and {effect}")]),
            (_, false) => self.sections.risks.add(name, [format!("without the canary and `adopt`, {effect}")]),
        }
    }

    /// The reasons are lines like `app: requests.cpu 100m → 50m: REASON`. One for another amount is outdated.
    fn add_changes(
        &mut self,
        name: &str,
        branch: &BranchReview,
        object: &ChangedObject,
        review: &Review,
        usage: &[UsageHistory],
    ) {
        let namespace = object.namespace.as_deref().unwrap_or_default();
        let reasons = branch.reasons_for(object);
        let default_reason = branch.default_reason(object).unwrap_or_default();
        let Review { before, after, .. } = review;
        let changed = after.settings().filter(|setting| !before.has(setting));
        let removed = before.settings().filter(|setting| after.amount(&setting.slot).is_none());
        let slots = changed.chain(removed).map(|setting| setting.slot).collect::<Vec<_>>();
        for slot in &slots {
            let new = after.amount(slot);
            let reason = reasons.iter().find_map(|line| explanation_in(line, slot, new?));
            let reason = reason.unwrap_or(&default_reason);
            self.add_value(
                namespace,
                &self::name(&format!("{}/{}", object.kind.to_lowercase(), object.name), branch.context.as_deref()),
                &ValueRow { old: before.amount(slot), new, reason, ..row(name, slot, after, usage) },
            );
        }
    }

    /// For values that come from no branch, and so are compared with the pods.
    fn add_target(&mut self, name: &str, plan: &PlannedRun<'_>) {
        let PlannedRun { spec, report, .. } = plan;
        let namespace = &spec.recommendation.workload.namespace;
        let reason = &format!("from {}", spec.origin);
        for setting in spec.recommendation.containers().settings() {
            let new = Some(setting.amount);
            let mut current = current_values(&report.plan, &setting.slot.container, setting.slot.key).into_iter();
            if let Some(old) = current.rfind(|old| *old != new) {
                self.add_value(
                    namespace,
                    &self::name(&spec.recommendation.workload.to_string(), plan.context),
                    &ValueRow {
                        old,
                        new,
                        reason,
                        ..row(name, &setting.slot, &report.workload.template, &report.usage_history)
                    },
                );
            }
        }

        let mut requests = RequestsChange::default();
        for pod in report.plan.pods.iter().filter(|pod| pod.to_resize().is_some()) {
            requests.before = requests.before.combine(pod.effective.before.requests, u64::saturating_add);
            requests.after = requests.after.combine(pod.effective.after.requests, u64::saturating_add);
        }
        if report.plan.has_changes() {
            self.add_to_total(namespace, requests, Some(plan));
        }
    }

    fn add_findings(&mut self, name: &str, PlannedRun { spec, report, start, .. }: &PlannedRun<'_>) {
        // The decision has the gate's own refusal.
        let errors =
            report.errors(spec).into_iter().filter(|error| report.safety.branch_refusal.as_ref() != Some(error));
        let errors = errors.map(|error| match error {
            PreflightError::Hazard { refusal, .. } => self.flags.message(refusal.with_remedies()),
            other => self.flags.message(&other),
        });
        match start {
            Start::NothingToDo => self.sections.notes.add(name, errors),
            // The warnings of the whole plan have the reason.
            Start::AwaitsRoom => {}
            Start::Starts | Start::LeftOut | Start::StopsAll | Start::HeldBack => {
                self.sections.refusals.add(name, errors);
            }
        }
        self.sections.risks.add(name, report.usage_history.iter().flat_map(UsageHistory::risks));
        if report.usage_history.iter().all(|history| history.span < MIN_HISTORY)
            && !lowered(spec.recommendation.containers(), [&report.workload.template]).is_empty()
        {
            self.sections.risks.add(
                name,
                ["the new values were not compared with the usage of several days; `--history=14d` does that"],
            );
        }
        self.sections.risks.add(name, report.too_large_warning(spec));
        self.sections.risks.add(name, report.shortages());
        self.sections.risks.add(name, pod_messages(&report.plan));
        self.sections.risks.add(name, self.flags.messages(report.side_effect_warnings(spec)));
        self.sections.notes.add(name, report.rollback_warning());
        self.add_history_warnings(name, report);
        self.sections.notes.add(name, &report.input_warnings);
    }

    fn add_history_warnings(&mut self, name: &str, report: &PreflightReport) {
        let mut containers = BTreeMap::<String, Vec<String>>::new();
        for history in &report.usage_history {
            let warnings = history.other_findings().into_iter().filter(|(is_warning, _)| *is_warning);
            for (_, message) in warnings {
                containers.entry(message).or_default().push(code(&history.container));
            }
        }
        // The container belongs to the subject, so that equal messages share a line.
        for (message, names) in containers {
            let holds_for_all = names.len() == report.usage_history.len();
            let subject = if holds_for_all { name.to_owned() } else { format!("{name} ({})", names.join(", ")) };
            self.sections.risks.add(&subject, [message]);
        }
    }

    fn add_checks(&mut self, name: &str, PlannedRun { spec, report, .. }: &PlannedRun<'_>) {
        if !report.plan.has_changes() || report.safety.branch_refusal.is_some() {
            return;
        }
        let (policy, _) = report.effective_checks(spec);
        let steps = report
            .plan
            .nonempty_steps()
            .map(|step| format!("{} ({})", shown_share(step, &report.plan), plural(step.pods, "pod")));
        let mut names = vec!["readiness"];
        names.extend(policy.analysis.evaluators.iter().map(|evaluator| evaluator.name.as_str()));
        names.extend(policy.verify_startup.map(|_| "startup"));
        let (single, gaps): (Vec<_>, Vec<_>) =
            checks::of_plan(report, Detail::Brief(usize::MAX)).into_iter().partition(|line| line == ONE_REPLICA);
        self.sections.risks.add(name, single);

        let planned = [names.join(", ")].into_iter().chain(gaps);
        let mut duration = format!("at least {}", humantime::format_duration(report.plan.min_duration(&policy)));
        if policy.pause == Pause::Manual {
            duration = format!("{duration}; {MANUAL_PAUSE}");
        }
        self.sections.checks.row(&[
            name,
            &steps.collect::<Vec<_>>().join(", "),
            &prose(&planned.collect::<Vec<_>>().join("; ")),
            &duration,
        ]);
    }

    fn add_outcome(&mut self, name: &str, run: &BranchRun, is_outdated: bool, has_other_runs: bool) {
        let BranchRun { summary, is_finished, .. } = run;
        let outcome = match summary.outcome.cause() {
            _ if !is_finished => "**not finished**".to_owned(),
            Some(cause) if !summary.not_restored.is_empty() => {
                format!("**rollback incomplete:** {}", prose(&cause.to_string()))
            }
            Some(cause) => format!("**rolled back:** {}", prose(&cause.to_string())),
            None if summary.is_validated() && summary.started.is_outgrown() => "**kept, but OOM-killed**".to_owned(),
            None if summary.is_validated() => "validated".to_owned(),
            None => "**stopped before it was validated**".to_owned(),
        };
        let mut results = if summary.is_validated() {
            checks::of_run(
                Checks::of(summary),
                &CheckScope::of_summary(summary),
                summary.started.eligible == 1,
                Detail::Brief(usize::MAX),
            )
        } else {
            vec!["-".to_owned()]
        };
        if summary.is_validated() && !is_outdated {
            self.sections.risks.add(name, results.extract_if(.., |line| line == ONE_REPLICA));
            self.sections.risks.add(name, lacks_startup_check(run).then_some(NOT_TESTED));
        }

        let values = code(&format_values(&summary.started.target));
        let results = prose(&results.join("; "));
        let is_settled = *is_finished && summary.not_restored.is_empty();
        let is_reassuring = is_settled && (is_outdated || summary.is_validated() && !summary.started.is_outgrown());
        let section = if is_reassuring { &mut self.sections.outcomes } else { &mut self.sections.risks };
        section.add_markdown(
            name,
            if summary.is_validated() && is_outdated {
                format!("run {} tested other values", summary.started.run)
            } else if summary.is_validated() {
                format!("{outcome}; {results}")
            } else {
                let values = if is_outdated { ", with other values," } else { "" };
                format!("run {}{values} was {outcome}", summary.started.run)
            },
        );
        if is_outdated || has_other_runs {
            self.sections.runs.row(&[name, &summary.started.run.to_string(), &values, &outcome, &results]);
        }
    }
}

/// A row without its amounts and its reason.
fn row<'a>(workload: &'a str, slot: &'a Slot, containers: &ContainerResources, usage: &[UsageHistory]) -> ValueRow<'a> {
    let history = usage.iter().find(|history| history.container == slot.container);
    let is_only_container = containers.len() == 1 && containers.contains_key(&slot.container);
    let is_cpu = slot.key.is_cpu();
    ValueRow {
        workload,
        container: (!is_only_container).then_some(&slot.container),
        key: slot.key,
        old: None,
        new: None,
        p95: history.and_then(|history| if is_cpu { history.cpu_p95 } else { history.memory_p95 }),
        peak: history
            .and_then(|history| if is_cpu { history.cpu.as_ref() } else { history.memory.as_ref() })
            .map(|peak| peak.value),
        reason: "",
    }
}

fn lacks_startup_check(BranchRun { summary, .. }: &BranchRun) -> bool {
    let cuts = lowered(&summary.started.target, [&summary.started.template]);
    let lowers_limit = cuts.values().flat_map(Resources::present).any(|(key, _)| key.is_limit());
    lowers_limit && Checks::of(summary).startup == CheckResult::NotChecked
}
