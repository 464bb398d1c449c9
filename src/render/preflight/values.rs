//! Messages and hints for validated values that may not be made permanent.

use crate::core::model::resources::{format_set_flags, format_values};
use crate::core::preflight::error::ValuesError;
use crate::core::status::command;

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

pub(super) fn hints(error: &ValuesError) -> Vec<String> {
    vec![match error {
        ValuesError::Denied { workload, .. } => command("denied", workload),
        ValuesError::Overtaken { workload, target, .. } => {
            format!("to validate the run's values again: {}{}", command("rollout", workload), format_set_flags(target))
        }
        ValuesError::OnlyInjected { .. } => "set their resources in the injector's configuration".to_owned(),
    }]
}
