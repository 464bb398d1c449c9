//! What ties measured harm to the values. Harm that persists is always rolled back, but only tied harm denies them.
//!
//! | measured by the evaluators of `auto` | result |
//! |---|---|
//! | errors for 20 seconds | more windows, then a pass |
//! | errors that go on, while the control group has none | denied |
//! | errors that go on without a control group, and throttling | denied |
//! | errors that go on without a control group | rolled back, and the cause is unknown |

use std::time::Duration;

use crate::core::analysis::evaluators::{cpu_starvation, http_requests};
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::policy::AnalysisPolicy;

/// Long enough for a dependency to fail over or restart.
const SHORT_OUTAGE: Duration = Duration::from_secs(45);

fn measures_requests(evaluator: &str) -> bool {
    matches!(evaluator, http_requests::LATENCY | http_requests::ERRORS)
}

/// How long a harm may last and still be passed over; `None` if one window is trusted. Two windows that are this far
/// apart cannot both show one short outage.
pub(crate) fn tolerated_outage(policy: &AnalysisPolicy, evaluator: &str) -> Option<Duration> {
    (policy.has_chosen(evaluator) && measures_requests(evaluator)).then(|| SHORT_OUTAGE.min(policy.lookback))
}

/// Whether the measurement shows harm with a cause in the pod's own resources. `auto` selects an evaluator of a resource
/// only if the run lowers it.
pub(crate) fn shows_shortage(policy: &AnalysisPolicy, measurement: &Measurement) -> bool {
    let evaluator = measurement.evaluator.as_str();
    // Lower usage may be lower load.
    let measures_shortage = !measures_requests(evaluator) && evaluator != cpu_starvation::NAME;
    measures_shortage && policy.has_chosen(evaluator) && measurement.shows_harm()
}

/// Why a measurement that nothing ties to the values is inconclusive.
pub(crate) const UNKNOWN_CAUSE: &str =
    "it measured harm, but no other pod, throttling or pressure ties it to the values, so the cause is unknown";
