//! Messages and hints for a workload that has no values to keep.

use crate::core::model::resources::format_set_flags;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::record::standing::LapseReason;
use crate::core::record::standing::lapse::ValuesError;

pub(super) fn message(error: &ValuesError) -> String {
    match error {
        ValuesError::NoneStand { workload, lapse: None, .. } => format!("{workload} has no validated run"),
        ValuesError::NoneStand { workload, lapse: Some(lapse), .. } if lapse.was_validated() => {
            format!("{workload}: {lapse}")
        }
        ValuesError::NoneStand { workload, lapse: Some(lapse), .. } => {
            format!("{workload} has no validated run: {lapse}")
        }
        ValuesError::OnlyInjected { message } => message.clone(),
    }
}

pub(super) fn hints(error: &ValuesError) -> Vec<Hint> {
    let (workload, lapse) = match error {
        ValuesError::NoneStand { workload, on_pods, lapse }
            if !on_pods.is_empty() && lapse.as_ref().is_none_or(|lapse| lapse.values != *on_pods) =>
        {
            let rollout = command("rollout", workload).with_flags(&format_set_flags(on_pods));
            return vec![hint!["to validate what the pods have: ", rollout]];
        }
        ValuesError::NoneStand { workload, lapse: Some(lapse), .. } => (workload, lapse),
        ValuesError::NoneStand { workload, lapse: None, .. } => {
            return vec![command("rollout --set requests.cpu=VALUE", workload).into()];
        }
        ValuesError::OnlyInjected { .. } => return vec!["set their resources in the injector's configuration".into()],
    };
    vec![match lapse.reason {
        LapseReason::Denied(_) => command("denied", workload).into(),
        LapseReason::Unfinished => command("status", workload).into(),
        LapseReason::NeverValidated | LapseReason::RolledBack | LapseReason::Lost => {
            command("history", workload).into()
        }
        LapseReason::Overtaken(_) | LapseReason::Reverted => {
            let rollout = command("rollout", workload).with_flags(&format_set_flags(&lapse.values));
            hint!["to validate the run's values again: ", rollout]
        }
    }]
}
