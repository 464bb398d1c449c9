//! The commit message for validated values: the change and its evidence.
//!
//! - After a prefix of Conventional Commits, the subject starts in lower case:
//!   `chore: set resources of deployment/web in shop`.
//! - The subject has at most 72 columns, and the body is wrapped at 72. A trailer, a single word and the prefix are
//!   never broken or cut.

use std::collections::BTreeSet;

use super::fleet::requests_delta_text;
use super::rollout::caveats::Detail;
use super::rollout::checks;
use super::term::text;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::{RunStarted, RunSummary};
use crate::core::record::stored_text::commits::REVERTS;
use crate::core::record::stored_text::commits::{NOT_VALIDATED, NOT_VERIFIED, NOTE};
use crate::core::review::history::{run_marker, undo_marker};
use crate::core::rollout::fleet::RequestsDelta;

/// The conventional width of a commit message.
const COLUMNS: usize = 72;

/// The most comment lines of a recommendation that a message repeats.
const MAX_REASONS: usize = 24;

/// Says that a merge does not deploy the edit of an Application's own file.
pub(crate) fn unsynced_text(file: &str) -> String {
    format!("nothing in this repository syncs {file}, so it must be applied after the merge")
}

/// Names what follows the values inside their workload. `None` if nothing does.
pub(crate) fn followers_text(followers: &BTreeSet<String>) -> Option<String> {
    let names = name_list(followers, usize::MAX);
    (!names.is_empty()).then(|| format!("the merge replaces the pods, because it also changes {names}"))
}

/// A subject after the user's prefix. After a type of Conventional Commits, such as `chore: `, it starts in lower case,
/// as commitlint demands.
pub(crate) fn prefixed(prefix: &str, subject: &str) -> String {
    let is_type = prefix.starts_with(char::is_lowercase) && prefix.ends_with(": ");
    match subject.split_at_checked(1) {
        Some((first, rest)) if is_type => format!("{prefix}{}{rest}", first.to_lowercase()),
        _ => format!("{prefix}{subject}"),
    }
}

/// Breaks a line at spaces. Unlike text for a terminal, it also breaks commands and quotations.
fn wrap(line: &str) -> String {
    let mut lines = Vec::<String>::new();
    for word in line.split(' ') {
        match lines.last_mut() {
            Some(last) if text::width(last) + 1 + text::width(word) <= COLUMNS => last.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

/// What an edit of the manifests does.
#[derive(Clone, Debug, Default)]
pub(crate) struct EditSummary {
    /// One line per container.
    pub changes: Vec<String>,
    /// Why the edit was not verified by rendering.
    pub unverified: Option<String>,
    /// The custom resource that is edited in place of the workload.
    pub custom_resource: Option<WorkloadRef>,
    /// The other workloads and environments that change.
    pub shared_with: Vec<String>,
    /// What follows the values inside their workload.
    pub followers: BTreeSet<String>,
    /// The edited files that a merge does not deploy.
    pub unsynced: Vec<String>,
    /// Names each input of the source that the render has left out.
    pub unread: Vec<String>,
}

impl EditSummary {
    fn lines(&self) -> Vec<String> {
        let mut lines = self.changes.clone();
        lines.push(self.unverified.as_ref().map_or_else(
            || "The edit was verified by rendering.".to_owned(),
            |reason| format!("{NOT_VERIFIED} {reason}"),
        ));
        if let Some(resource) = &self.custom_resource {
            lines.push(format!("It is in {resource}, and the operator's reaction was not tested."));
        }
        lines.extend(followers_text(&self.followers).map(|text| format!("{NOTE}{text}.")));
        lines.extend(self.unsynced.iter().map(|file| format!("{NOTE}{}.", unsynced_text(file))));
        lines.extend(self.unread.iter().map(|reason| format!("{NOTE}{reason}.")));
        if !self.shared_with.is_empty() {
            lines.extend([String::new(), "This also changes:".to_owned()]);
            lines.extend(self.shared_with.iter().map(|other| format!("- {other}")));
        }
        lines.iter().map(|line| text::sanitize(line).into_owned()).collect()
    }
}

/// The evidence for new values of a workload.
#[derive(Clone, Debug)]
pub(crate) struct CommitEvidence {
    pub workload: WorkloadRef,
    /// The runs that have validated the values, oldest first.
    pub validated: Vec<RunSummary>,
    /// The run whose values the commit takes out again.
    pub undone: Option<RunSummary>,
    pub unhealthy: Vec<UnhealthyPod>,
    pub review: Option<Review>,
}

/// What a commit of `commit -f` does.
#[derive(Clone, Debug, Default)]
pub(crate) struct Review {
    /// It has values of the file that no run has validated.
    pub is_proposal: bool,
    /// Set if no canary can test them.
    pub new_pods: Option<NewPods>,
    /// The file's comments on the values.
    pub reasons: Vec<String>,
    /// The change in requests, and the number of pods.
    pub saving: (RequestsDelta, usize),
    /// Why it takes out values of earlier commits.
    pub taken_out: Vec<Hint>,
    /// The commits whose values it restores.
    pub reverts: Option<String>,
    /// The lines by which later commands recognize it.
    pub trailers: String,
}

impl Review {
    fn lines(&self) -> Vec<String> {
        let mut lines = self
            .taken_out
            .iter()
            .map(|reason| format!("Takes out proposed values: {}.", reason.to_data()))
            .collect::<Vec<_>>();
        lines.extend(self.reverts.iter().map(|range| format!("{REVERTS} {range}.")));
        if self.is_proposal {
            let (change, pods) = (requests_delta_text(self.saving.0), text::plural(self.saving.1, "pod"));
            if self.saving.1 > 0 {
                lines.push(format!("In total: {pods}{change}."));
            }
            lines.extend(self.reasons.iter().take(MAX_REASONS).map(|reason| format!("- {reason}")));
            lines.push(NOT_VALIDATED.to_owned());
            lines.extend(
                self.new_pods.map(|effect| format!("They cannot get one, and {}.", effect.message().to_data())),
            );
        }
        lines.iter().map(|line| text::sanitize(line).into_owned()).collect()
    }
}

impl CommitEvidence {
    /// The run that the commit is about.
    pub(crate) fn run(&self) -> Option<&RunStarted> {
        self.validated.last().or(self.undone.as_ref()).map(|run| &run.started)
    }

    pub(crate) fn is_proposal(&self) -> bool {
        self.review.as_ref().is_some_and(|review| review.is_proposal)
    }

    /// Whether its values must get a canary before they reach the deployed branch.
    pub(crate) fn needs_branch(&self) -> bool {
        self.review.as_ref().is_some_and(|review| review.is_proposal || review.reverts.is_some())
    }

    /// Set for proposed values that no canary can test.
    pub(crate) fn new_pods(&self) -> Option<NewPods> {
        self.review.as_ref()?.new_pods
    }

    /// What the values are, as an adjective.
    pub(crate) fn kind(&self) -> &'static str {
        if self.is_proposal() {
            "proposed"
        } else if self.validated.is_empty() {
            "restored"
        } else {
            "validated"
        }
    }

    pub(crate) fn subject(&self, prefix: &str) -> String {
        let takes_out = self.review.as_ref().is_some_and(|review| !review.is_proposal && !review.taken_out.is_empty());
        let reverts = self.review.as_ref().is_some_and(|review| review.reverts.is_some());
        let verb = if self.undone.is_some() || takes_out || reverts { "Restore" } else { "Set" };
        let short = prefixed(prefix, &format!("{verb} resources of {}", self.workload));
        let with_namespace = format!("{short} in {}", self.workload.namespace);
        let subject = if text::width(&with_namespace) <= COLUMNS { with_namespace } else { short };
        // Hooks check the prefix, so it is never cut.
        let would_cut_prefix = text::width(prefix) >= COLUMNS / 2;
        if would_cut_prefix { subject } else { text::truncate_middle(&subject, COLUMNS).into_owned() }
    }

    pub(crate) fn message(&self, subject_prefix: &str, edit: &EditSummary, context: Option<&str>) -> String {
        let mut lines = edit.lines();
        if let Some(run) = &self.undone {
            let cause = run.outcome.cause().map_or_else(String::new, |cause| format!(": {cause}"));
            lines.extend([
                String::new(),
                text::sanitize(&format!("{}{cause}.", undo_marker(&run.started))).into_owned(),
            ]);
        }
        if let Some(review) = self.review.as_ref().map(Review::lines).filter(|review| !review.is_empty()) {
            lines.push(String::new());
            lines.extend(review);
        }
        if let Some((run, earlier)) = self.validated.split_last() {
            lines.push(String::new());
            lines.extend(self.validation_lines(run, context));
            lines.extend(earlier.iter().map(|run| format!("Includes the values of {}.", run_marker(&run.started))));
        }
        let lines = lines.iter().map(|line| wrap(line)).collect::<Vec<_>>();
        let trailers = self.review.as_ref().map_or_else(String::new, |review| format!("\n{}", review.trailers));
        format!("{}\n\n{}\n{trailers}", self.subject(subject_prefix), lines.join("\n"))
    }

    fn validation_lines(&self, run: &RunSummary, context: Option<&str>) -> Vec<String> {
        let cluster = context.map_or_else(String::new, |context| format!(" in context {}", text::sanitize(context)));
        let pods = text::plural(run.steps.last().map_or(0, |step| step.pods), "pod");
        // A later adoption does not change the validation time.
        let at = text::time(run.steps.last().and_then(|step| step.passed).unwrap_or(run.ended));
        let reason = run.started.reason.as_ref().map(|reason| format!("Reason: {reason}"));
        let reason = reason.unwrap_or_else(|| format!("The values come from {}.", run.started.origin));
        let validated = format!("Validated by {} on {pods}{cluster}, at {at} by {}:", run_marker(&run.started), run.by);
        let (results, scope) = (Checks::of(run).rechecked(&self.unhealthy), CheckScope::of_summary(run));
        let checks = checks::of_run(results, &scope, run.started.eligible == 1, Detail::Brief(usize::MAX));
        let lines = [reason, validated].map(|line| text::sanitize(&line).into_owned());
        lines.into_iter().chain(checks.iter().map(|line| format!("- {line}"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::record::run::outcome::RunOutcome;

    use crate::render::record_fixtures::{self, RecordBuilder};

    const REVISION_DIGIT: char = '3';

    fn evidence(workload: WorkloadRef, builder: &RecordBuilder) -> CommitEvidence {
        CommitEvidence {
            workload,
            validated: builder.record.all_runs(),
            undone: None,
            unhealthy: Vec::new(),
            review: None,
        }
    }

    #[test]
    fn a_message_has_the_change_and_its_evidence() {
        let (mut builder, pods) = (RecordBuilder::new(), record_fixtures::pods(11));
        let reason = Some("p95 usage is 24m");
        builder.start(REVISION_DIGIT, record_fixtures::CPU_AND_MEMORY_TARGET, pods.len(), reason);
        for (step, (from, to)) in [(0, 2), (2, 3), (3, 6), (6, 11)].into_iter().enumerate() {
            builder.step(step, &pods[from..to], to);
        }
        builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
        let evidence = evidence(record_fixtures::reference(), &builder);
        let edit = EditSummary { changes: vec!["app: requests.cpu 20m -> 25m".to_owned()], ..EditSummary::default() };
        insta::assert_snapshot!(evidence.message("", &edit, Some("prod")), @"
        Set resources of deployment/payments in shop

        app: requests.cpu 20m -> 25m
        The edit was verified by rendering.

        Reason: p95 usage is 24m
        Validated by run 1 (3f9a2c01de) on 11 pods in context prod, at
        2026-03-01T10:04:48Z by ana@laptop:
        - readiness: passed
        - not checked: metrics, startup
        ");
    }

    #[test]
    fn a_message_names_all_that_changes_within_72_columns() {
        let edit = EditSummary {
            changes: vec!["app: requests.cpu 20m -> 25m".to_owned()],
            unverified: Some(
                "kubectl kustomize failed: invalid YAML; run it in the work tree to see the error".to_owned(),
            ),
            custom_resource: None,
            unread: Vec::new(),
            shared_with: vec!["Deployment mail".to_owned(), "Deployment pdf".to_owned()],
            followers: ["GOMEMLIMIT of container app".to_owned()].into(),
            unsynced: vec!["argocd/web.yaml".to_owned()],
        };
        let evidence = evidence(record_fixtures::reference(), &RecordBuilder::new());
        insta::assert_snapshot!(evidence.message("chore(shop): ", &edit, None), @"
        chore(shop): set resources of deployment/payments in shop

        app: requests.cpu 20m -> 25m
        The edit was not verified: kubectl kustomize failed: invalid YAML; run
        it in the work tree to see the error
        Note: the merge replaces the pods, because it also changes GOMEMLIMIT of
        container app.
        Note: nothing in this repository syncs argocd/web.yaml, so it must be
        applied after the merge.

        This also changes:
        - Deployment mail
        - Deployment pdf
        ");

        assert_eq!(prefixed("[OPS-1] ", "Set it"), "[OPS-1] Set it");
    }

    #[test]
    fn a_subject_fits_in_72_columns() {
        let (mut builder, pods) = (RecordBuilder::new(), record_fixtures::pods(1));
        builder.start(REVISION_DIGIT, record_fixtures::CPU_AND_MEMORY_TARGET, pods.len(), None);
        builder.step(0, &pods, 1);
        builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
        let subject = |name: &str| {
            let workload = WorkloadRef { name: name.to_owned(), ..record_fixtures::reference() };
            evidence(workload, &builder).subject("")
        };
        assert_eq!(subject("web"), "Set resources of deployment/web in shop");
        assert_eq!(subject(&"w".repeat(43)), format!("Set resources of deployment/{}", "w".repeat(43)));
        assert_eq!(text::width(&subject(&"w".repeat(253))), 72);
    }
}
