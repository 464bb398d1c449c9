//! Whether a run is an increase or a revert, which no new check may slow.

use std::collections::BTreeSet;

use super::RunSpec;
use super::restoration::was_deployed;
use super::taken_back::TakenBack;
use crate::core::model::pod::{PodPhase, PodView};
use crate::core::record::journal::{Nature, Record};
use crate::core::record::standing::{Standing, lowered, raised};

impl RunSpec {
    /// Empty unless it supersedes a run that has not passed.
    pub(crate) fn takes_back(&self, record: &Record, replicas: &[&PodView]) -> TakenBack {
        let superseded = record.unpassed().filter(|run| run.started.revision != self.revision());
        superseded.map_or_default(|run| TakenBack::by(self.recommendation.containers(), run, replicas))
    }

    /// A resumed run keeps the one that it had at its start.
    pub(crate) fn nature(
        &self,
        record: &Record,
        standing: &Standing,
        replicas: &[&PodView],
        taken_back: &TakenBack,
    ) -> Nature {
        if let Some(resumed) = record.active().filter(|run| run.started.revision == self.revision()) {
            return resumed.started.judgement.nature;
        }

        let target = self.recommendation.containers();
        let running = replicas.iter().filter(|pod| pod.phase == PodPhase::Running);
        let current = running.map(|pod| pod.accepted_of(target.keys())).collect::<BTreeSet<_>>();
        let cuts = lowered(target, &current);
        // Anyone can amend the commit, or add to it.
        if self.branch.as_ref().is_some_and(|branch| branch.has_revert)
            && cuts.settings().all(|cut| was_deployed(standing, &cut))
        {
            return Nature::Revert;
        }

        let lowers = !cuts.is_empty() || !taken_back.lowered().is_empty();
        if lowers || raised(target, &current).is_empty() { Nature::Decrease } else { Nature::Increase }
    }
}
