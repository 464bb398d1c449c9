//! `restarts`: container restarts that resizes do not account for. Reads pod status and sends no query.

use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluator::{Evaluator, Rules};
use crate::core::analysis::expected::ExpectedContainer;
use crate::core::analysis::policy::{AnalysisPolicy, Chosen};
use crate::core::analysis::sample::{Measured, State};
use crate::core::analysis::selector::Selector;
use crate::core::analysis::window::{Readings, Window};

pub const NAME: &str = "restarts";

struct Restarts {
    rules: Rules,
}

pub fn make(policy: &AnalysisPolicy, chosen: &Chosen) -> Vec<Box<dyn Evaluator>> {
    let threshold = chosen.threshold.unwrap_or(Decimal::ZERO);
    // Restart counts have no noise, so one measurement is enough.
    let rules = Rules { least: Some(Decimal::ZERO), looks: 1, ..Rules::absolute(threshold, policy) };
    vec![Box::new(Restarts { rules })]
}

impl Evaluator for Restarts {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, _selector: &Selector<'_>) -> Vec<String> {
        Vec::new()
    }

    fn rules(&self) -> Rules {
        self.rules.clone()
    }

    fn sample(&self, container: &ExpectedContainer, _readings: &Readings<'_>, _window: &Window) -> State {
        State::Measured(Measured::plain(Decimal::whole(u64::from(container.restarts)), 1))
    }
}
