//! What a reconcile wants done, and the order in which that becomes effects.

use crate::core::analysis::evaluator::QuerySet;
use crate::core::base::level::Level;
use crate::core::base::time::Deadlines;
use crate::core::model::pod::Target;
use crate::core::model::suggestion::Hint;
use crate::core::record::journal::Entry;
use crate::core::record::persist::PersistRequest;
use crate::core::record::startup::trial;
use crate::core::rollout::adopt;
use crate::core::rollout::effect::CpuQuery;
use crate::core::rollout::effect::{Effect, HazardQuery, Resize};
use crate::core::rollout::event::Event;
use jiff::Timestamp;

/// The output accumulated during a reconcile.
#[derive(Debug, Default)]
pub(crate) struct PendingOutput {
    /// The time of the entries.
    pub(super) now: Timestamp,
    pub entries: Vec<Entry>,
    pub resizes: Vec<Resize>,
    pub evictions: Vec<Target>,
    pub events: Vec<Event>,
    /// Prometheus queries.
    pub queries: Option<Vec<QuerySet>>,
    /// The request to install or reinstall an admission policy.
    pub persist_request: Option<PersistRequest>,
    pub adopt_request: Option<adopt::AdoptionRequest>,
    /// The observation's adoption response has been acted on.
    pub has_handled_adoption: bool,
    /// Ends the adoption's wait for another tool to apply the manifest.
    pub stop_awaiting_deploy: bool,
    pub startup: Option<trial::Request>,
    pub hazard_query: Option<HazardQuery>,
    pub cpu_query: Option<CpuQuery>,
    /// Run-level deadlines. Each pod tracks its own.
    pub deadlines: Deadlines,
}

impl PendingOutput {
    pub(super) fn info(&mut self, message: String) {
        self.events.push(Event::Notice { level: Level::Info, message: message.into() });
    }

    pub(super) fn warn(&mut self, message: impl Into<Hint>) {
        self.events.push(Event::Notice { level: Level::Warning, message: message.into() });
    }

    pub(super) fn take_effects(&mut self, needs_budgets: bool) -> Vec<Effect> {
        let mut effects = Vec::new();
        if !self.entries.is_empty() {
            effects.push(Effect::Record(std::mem::take(&mut self.entries)));
        }
        effects.extend(std::mem::take(&mut self.resizes).into_iter().map(Effect::Resize));
        effects.extend(needs_budgets.then_some(Effect::ReadBudgets));
        effects.extend(self.hazard_query.take().map(|query| Effect::ReadHazards(Box::new(query))));
        effects.extend(self.cpu_query.take().map(|query| Effect::ReadCpu(Box::new(query))));
        effects.extend(std::mem::take(&mut self.evictions).into_iter().map(Effect::Evict));
        effects.extend(self.queries.take().map(Effect::QueryMetrics));
        effects.extend(self.persist_request.take().map(|request| Effect::Persist(Box::new(request))));
        effects.extend(self.adopt_request.take().map(|request| Effect::Adopt(Box::new(request))));
        effects.extend(self.startup.take().map(|request| Effect::Startup(Box::new(request))));
        effects.extend(self.stop_awaiting_deploy.then_some(Effect::StopAwaitingDeploy));
        effects
    }
}
