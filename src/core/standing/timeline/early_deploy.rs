//! Values of a recommendation file that a deploy has put into the template before any canary, as an early merge does.
//! No run has replaced the old values, so none can restore them.
//!
//! The record tells whether a run has brought the values. The workload's revisions tell whether it ever had others.

use std::fmt;

use crate::core::journal::{Record, RunSummary};
use crate::core::model::resources::{ContainerResources, Setting, contains_values, format_values};
use crate::core::model::workload::WorkloadView;

/// The templates that a workload had before its current one, newest first. `None` if they cannot be read or were pruned.
type EarlierTemplates = Option<Vec<ContainerResources>>;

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
    file.settings().filter(|setting| !runs.iter().any(|run| explains(run, setting))).collect()
}

/// Whether the run has brought the value, or has started from it.
fn explains(run: &RunSummary, setting: &Setting) -> bool {
    let started = &run.started;
    if !started.target.has(setting) {
        return started.template.gives(setting);
    }
    let only_accepts = started.template.gives_all(&started.target)
        && run.baselines.iter().all(|(old, _)| contains_values(old, &started.target));
    !only_accepts
}

fn earlier_templates(workload: &WorkloadView) -> EarlierTemplates {
    let mut revisions = workload.revisions.clone()?;
    // The controller may not have made a revision of the current template yet.
    let current = revisions.pop_if(|newest| newest.template == workload.template);
    if revisions.is_empty() && current.is_some_and(|current| current.number > 1) {
        return None;
    }
    Some(revisions.into_iter().rev().map(|revision| revision.template).collect())
}

impl EarlyDeploy {
    /// `None` unless the template has the `file`'s values, and no run accounts for them.
    pub(crate) fn find(workload: &WorkloadView, record: &Record, file: &ContainerResources) -> Option<Self> {
        let values = unexplained(record, &workload.template, file);
        if values.is_empty() {
            return None;
        }
        Self::of(&values, &earlier_templates(workload))
    }

    /// `None` if the workload has had the `unexplained` values for as long as its revisions go back.
    fn of(unexplained: &ContainerResources, earlier: &EarlierTemplates) -> Option<Self> {
        let Some(earlier) = earlier else { return Some(Self { replaced: ContainerResources::new() }) };
        let before = earlier.iter().find(|template| !template.gives_all(unexplained))?;
        let changed = unexplained.settings().filter(|setting| !before.has(setting));
        let replaced = changed.filter_map(|Setting { slot, .. }| Some(Setting { amount: before.amount(&slot)?, slot }));
        Some(Self { replaced: replaced.collect() })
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
    use crate::core::testing::{containers, validated_run};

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
        let earlier = earlier.map(|amounts| amounts.into_iter().map(cpu).collect());
        assert_eq!(EarlyDeploy::of(&cpu("20m"), &earlier).map(|deploy| deploy.replaced), replaced);
    }
}
