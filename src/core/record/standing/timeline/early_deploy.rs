//! Values of a recommendation file that a deploy has put into the template before any canary, as an early merge does.
//! No run has replaced the old values, so none can restore them.
//!
//! The record tells whether a run has brought the values. The timelines tell whether a release has.
//!
//! If the template already has the values of a file and no run has brought them, `rollout -f FILE` says so.
//! `rollback -f FILE` refuses that workload (exit code 8) and names the earlier values. There is no run to roll back,
//! so revert their commit and deploy it, or undo them like any release.
//!
//! The earlier values come from the workload's ReplicaSets or `ControllerRevisions`. If all of those have the file's
//! values, the file only restates them, and there is nothing to do. If they cannot be read, or `revisionHistoryLimit`
//! is 0, `rollback -f` refuses.

use std::fmt;

use super::period::SetBy;
use super::retained::RetainedRuns;
use crate::core::model::resources::{ContainerResources, Setting, format_values};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::Record;
use crate::core::record::standing::WorkloadFacts;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EarlyDeploy {
    /// The values that it has replaced. Empty if they are not known, or were not set.
    pub replaced: ContainerResources,
}

/// The values of a file that no run accounts for, if the template has the whole file.
fn unexplained(record: &Record, template: &ContainerResources, file: &ContainerResources) -> ContainerResources {
    let mut file = file.clone();
    // An injected container is in no template.
    file.retain(|name, _| template.contains_key(name));
    if record.active().is_some() || !template.gives_all(&file) {
        return ContainerResources::new();
    }
    let runs = record.all_runs();
    file.settings().filter(|setting| !RetainedRuns(&runs).account_for(setting)).collect()
}

/// Whether the templates before the current one cannot be read, or were pruned.
fn lacks_past(workload: &WorkloadView) -> bool {
    match workload.revisions.as_deref() {
        Some([only]) => only.number > 1 && only.template == workload.template,
        Some(_) => false,
        None => true,
    }
}

impl EarlyDeploy {
    /// `None` unless the template has the `file`'s values, and no run accounts for them.
    pub(crate) fn find(workload: &WorkloadView, record: &Record, file: &ContainerResources) -> Option<Self> {
        let values = unexplained(record, &workload.template, file);
        if values.is_empty() {
            return None;
        }

        let timelines = WorkloadFacts::without_pods(workload, record).into_standing().timelines;
        let mut is_released = false;
        let mut replaced = ContainerResources::new();
        for Setting { slot, amount } in values.settings() {
            let mut periods = timelines.get(&slot).into_iter().flat_map(|timeline| &timeline.periods);
            let Some(release) =
                periods.rfind(|period| period.set_by == SetBy::Release && period.amount == Some(amount))
            else {
                continue;
            };
            is_released = true;
            if let Some(amount) = release.before {
                replaced.set(Setting { slot, amount });
            }
        }
        (is_released || lacks_past(workload)).then_some(Self { replaced })
    }
}

impl fmt::Display for EarlyDeploy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the file's values were deployed before any canary")?;
        if !self.replaced.is_empty() {
            write!(f, ", in place of {}", format_values(&self.replaced))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::workload::template_revision::TemplateRevision;
    use crate::core::testing::{containers, validated_run, workload};

    fn cpu(amount: &str) -> ContainerResources {
        containers(&[("app", &format!("requests.cpu={amount}"))])
    }

    /// The template has 20m. Each run goes from one amount to another.
    #[rstest]
    #[case::no_run("20m", &[], true)]
    #[case::never_reached("10m", &[], false)]
    #[case::brought_by_a_run("20m", &[("50m", "20m")], false)]
    #[case::a_run_started_from_it("20m", &[("20m", "10m")], false)]
    #[case::after_last_months_run("20m", &[("100m", "50m")], true)]
    #[case::only_accepted("20m", &[("100m", "50m"), ("20m", "20m")], true)]
    fn only_a_run_that_changes_something_explains_a_value(
        #[case] file: &str,
        #[case] runs: &[(&str, &str)],
        #[case] is_unexplained: bool,
    ) {
        let mut record = Record::default();
        record.compacted.runs.extend(runs.iter().map(|(from, to)| validated_run(cpu(from), cpu(to))));
        assert_eq!(!unexplained(&record, &cpu("20m"), &cpu(file)).is_empty(), is_unexplained);
    }

    #[rstest]
    #[case::created_with_it(Some(vec![]), None)]
    #[case::kept_through_releases(Some(vec!["20m", "20m"]), None)]
    #[case::merged(Some(vec!["50m", "100m"]), Some(cpu("50m")))]
    #[case::merged_before_a_release(Some(vec!["20m", "50m"]), Some(cpu("50m")))]
    #[case::unknown(None, Some(ContainerResources::new()))]
    fn revisions_tell_a_deploy_from_a_restated_value(
        #[case] earlier: Option<Vec<&str>>,
        #[case] replaced: Option<ContainerResources>,
    ) {
        let revision =
            |(number, amount)| TemplateRevision { number, since: None, first_released: None, template: cpu(amount) };
        let revisions =
            earlier.map(|amounts| (1..).zip(amounts.into_iter().rev().chain(["20m"])).map(revision).collect());
        let web = WorkloadView { revisions, ..workload("requests.cpu=20m") };
        assert_eq!(EarlyDeploy::find(&web, &Record::default(), &cpu("20m")).map(|deploy| deploy.replaced), replaced);
    }
}
