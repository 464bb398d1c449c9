//! Messages and hints for validated values that may not be made permanent.

use crate::core::model::resources::{format_set_flags, format_values};
use crate::core::preflight::error::ValuesError;
use crate::core::suggestion::{Hint, command, hint};

pub(super) fn message(error: &ValuesError) -> String {
    match error {
        ValuesError::Denied { workload, run, denial } => {
            format!("run {run} of {workload} was validated, but run {} denied its values: {}", denial.run, denial.cause)
        }
        ValuesError::Overtaken { workload, run, template, .. } => {
            format!("the template of {workload} has changed since run {run}, and now sets {}", format_values(template))
        }
        ValuesError::OnlyInjected { message } => message.clone(),
    }
}

pub(super) fn hints(error: &ValuesError) -> Vec<Hint> {
    vec![match error {
        ValuesError::Denied { workload, .. } => command("denied", workload).into(),
        ValuesError::Overtaken { workload, target, .. } => {
            hint![
                "to validate the run's values again: ",
                command("rollout", workload).with_flags(&format_set_flags(target))
            ]
        }
        ValuesError::OnlyInjected { .. } => "set their resources in the injector's configuration".into(),
    }]
}
