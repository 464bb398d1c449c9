//! The commit message for validated values: the change and its evidence.

use jiff::Timestamp;

use super::analysis::measurement;
use super::rollout::checks;
use super::term::text;
use crate::core::evidence::Checks;
use crate::core::evidence::recheck::UnhealthyPod;
use crate::core::evidence::scope::CheckScope;
use crate::core::journal::{Record, StepRecord, Validated};
use crate::core::model::workload::WorkloadRef;

/// The conventional width of a commit message.
const COLUMNS: usize = 72;

/// The evidence for new values of a workload.
#[derive(Clone, Debug)]
pub(crate) struct CommitEvidence {
    pub workload: WorkloadRef,
    pub run: u32,
    pub revision: String,
    /// Who validated the values, and when.
    pub by: String,
    pub at: Timestamp,
    /// One line per step and per evaluator.
    steps: Vec<String>,
    checks: Checks,
    check_scope: CheckScope,
}

impl CommitEvidence {
    pub(crate) fn new(
        workload: &WorkloadRef,
        validated: &Validated<'_>,
        record: &Record,
        unhealthy: &[UnhealthyPod],
    ) -> Self {
        let run = validated.started.run;
        let summary = record.summaries(validated.at).into_iter().find(|summary| summary.started.run == run);
        let shares = validated.started.policy.steps.shares();
        let prefix = |step: &StepRecord| shares.get(step.step).map_or_else(String::new, |share| format!("{share}: "));
        let steps = summary.as_ref().map(|summary| summary.steps.as_slice()).unwrap_or_default();
        Self {
            workload: workload.clone(),
            run,
            revision: validated.started.revision.to_string(),
            by: text::sanitize(validated.by).into_owned(),
            at: validated.at,
            checks: summary.as_ref().map(Checks::of).unwrap_or_default().rechecked(unhealthy),
            check_scope: CheckScope::of(validated.started, steps),
            steps: steps.iter().flat_map(|step| step_lines(&prefix(step), step)).collect(),
        }
    }

    pub(crate) fn subject(&self) -> String {
        let short = format!("Set resources of {}", self.workload);
        let with_namespace = format!("{short} in {}", self.workload.namespace);
        let subject = if text::width(&with_namespace) <= COLUMNS { with_namespace } else { short };
        text::truncate_middle(&subject, COLUMNS).into_owned()
    }

    /// The whole message. `changes` has one line per container, and `unverified` is the reason why the edit was not
    /// verified by rendering.
    pub(crate) fn message(&self, changes: &[String], context: Option<&str>, unverified: Option<&str>) -> String {
        let cluster = context.map_or_else(String::new, |context| format!(" in context {}", text::sanitize(context)));
        let evidence_heading =
            format!("Validated on the running pods by run {} ({}){cluster}:", self.run, self.revision);
        let footer = format!("Validated at {} by {}.", text::time(self.at), self.by);
        let checks = checks::lines(self.checks, &self.check_scope).map(|line| format!("- {line}"));
        let rendering = unverified.map_or_else(
            || "The edit was verified by rendering.".to_owned(),
            |reason| format!("The edit was not verified: {}", text::sanitize(reason)),
        );
        let lines = [
            changes,
            &[rendering, String::new(), evidence_heading],
            &self.steps,
            &["Checks:".to_owned()],
            &checks,
            &[footer],
        ]
        .concat();
        let lines = lines.iter().map(|line| text::wrap_hanging(line, COLUMNS)).collect::<Vec<_>>();
        format!("{}\n\n{}\n", self.subject(), lines.join("\n"))
    }
}

fn step_lines(prefix: &str, step: &StepRecord) -> Vec<String> {
    let passed = step.passed.map(|at| format!(", passed after {}", text::age_at(step.started, at)));
    let mut lines = vec![format!("- {prefix}{}{}", text::plural(step.pods, "pod"), passed.unwrap_or_default())];
    for (index, measured) in step.measurements.iter().enumerate() {
        // Show only the last measurement of each evaluator.
        if step.measurements[index + 1..].iter().all(|later| later.evaluator != measured.evaluator) {
            let name = text::sanitize(&measured.evaluator);
            lines.push(format!("  {name} {}; {}", measurement::verdict(measured), measurement::values(measured)));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::run::outcome::RunOutcome;
    use crate::render::record_fixtures::{self, RecordBuilder};

    const REVISION_DIGIT: char = '3';

    #[test]
    fn a_message_has_the_change_and_its_evidence() {
        let (mut builder, pods) = (RecordBuilder::new(), record_fixtures::pods(11));
        let reason = Some("an internal note");
        builder.start(REVISION_DIGIT, record_fixtures::CPU_AND_MEMORY_TARGET, pods.len(), reason);
        for (step, (from, to)) in [(0, 2), (2, 3), (3, 6), (6, 11)].into_iter().enumerate() {
            builder.step(step, &pods[from..to], to);
        }
        builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
        let run = builder.record.validated().unwrap();
        let evidence = CommitEvidence::new(&record_fixtures::reference(), &run, &builder.record, &[]);
        insta::assert_snapshot!(evidence.message(&["app: requests.cpu 20m -> 25m".to_owned()], Some("prod"), None), @"
        Set resources of deployment/payments in shop

        app: requests.cpu 20m -> 25m
        The edit was verified by rendering.

        Validated on the running pods by run 1 (3f9a2c01de) in context prod:
        - 10%: 2 pods, passed after 72s
        - 25%: 3 pods, passed after 72s
        - 50%: 6 pods, passed after 72s
        - 100%: 11 pods, passed after 72s
        Checks:
        - resize applied: passed
        - readiness: passed
        - metrics: not checked
        - startup: not checked
        Validated at 2026-03-01T10:04:48Z by ana@laptop.
        ");
    }

    #[test]
    fn a_subject_fits_in_72_columns() {
        let (mut builder, pods) = (RecordBuilder::new(), record_fixtures::pods(1));
        builder.start(REVISION_DIGIT, record_fixtures::CPU_AND_MEMORY_TARGET, pods.len(), None);
        builder.step(0, &pods, 1);
        builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
        let subject = |name: &str| {
            let workload = WorkloadRef { name: name.to_owned(), ..record_fixtures::reference() };
            CommitEvidence::new(&workload, &builder.record.validated().unwrap(), &builder.record, &[]).subject()
        };
        assert_eq!(subject("web"), "Set resources of deployment/web in shop");
        assert_eq!(subject(&"w".repeat(43)), format!("Set resources of deployment/{}", "w".repeat(43)));
        assert_eq!(text::width(&subject(&"w".repeat(253))), 72);
    }
}
