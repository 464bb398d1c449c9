//! The correction of a run's custom queries while the run is unfinished.

use std::collections::BTreeSet;

use super::{Run, Stage};
use crate::core::analysis::evaluator::evaluators;
use crate::core::analysis::evaluators::promql;
use crate::core::analysis::policy::{AnalysisPolicy, PromqlCheck};

impl Run {
    /// The run's queries with those of `requested`, if that corrects any. A correction keeps the name and the direction, so
    /// that it never removes a check.
    pub(crate) fn corrected_queries(&self, requested: &AnalysisPolicy) -> Option<Vec<PromqlCheck>> {
        let recorded = &self.started.policy.analysis;
        let has_steps_left =
            matches!(self.stage, Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. });
        let queries =
            recorded.promql.iter().map(|old| requested.promql.iter().find(|new| new.name == old.name).unwrap_or(old));
        let corrected = AnalysisPolicy { promql: queries.cloned().collect(), ..recorded.clone() };

        let differs = recorded.selects(promql::NAME) && corrected != *recorded;
        (has_steps_left && differs && names(&corrected) == names(recorded)).then_some(corrected.promql)
    }

    /// What the old queries have measured in the current step no longer counts.
    pub(super) fn correct_queries(&mut self, queries: Vec<PromqlCheck>) {
        let policy = &mut self.started.policy.analysis;
        let mut replaced = std::mem::replace(&mut policy.promql, queries);
        replaced.retain(|old| !policy.promql.contains(old));

        let outdated = names(&AnalysisPolicy { promql: replaced.clone(), ..policy.clone() });
        if let Some(analysis) = &mut self.analysis {
            analysis.evaluators.retain(|name, _| !outdated.contains(name));
            analysis.measurements.retain(|measurement| !outdated.contains(&measurement.evaluator));
        }
        self.started.replaced_queries.extend(replaced);
    }
}

/// Those of the custom evaluators.
fn names(policy: &AnalysisPolicy) -> BTreeSet<String> {
    evaluators(policy).iter().map(|evaluator| evaluator.name()).filter(|name| promql::is_custom(name)).collect()
}
