//! Accepts the symptoms of a cut that is in use.

use super::Allowance;
use crate::core::model::resources::format_values;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::symptom::Symptom;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Entry;
use crate::core::status::followup::acceptance::Acceptable;
use crate::error::{CommandError, CommandResult};

/// Without `symptoms`, all are accepted.
pub(super) fn accept(cut: &Acceptable, symptoms: &[Symptom]) -> Allowance {
    let labels = symptoms.iter().map(|symptom| symptom.label()).collect::<Vec<_>>();
    let kinds = if labels.is_empty() { "every kind".to_owned() } else { labels.join(", ") };
    Allowance {
        entry: Entry::Accepted { values: cut.values.clone(), symptoms: symptoms.to_vec() },
        summary: format!("{}: the symptoms of {} are accepted: {kinds}", cut.revision, format_values(&cut.values)),
    }
}

/// The only cut whose revision has this prefix.
pub(super) fn find_cut<'a>(
    cuts: &'a [Acceptable],
    prefix: &str,
    workload: &WorkloadRef,
) -> CommandResult<&'a Acceptable> {
    let matching = cuts.iter().filter(|cut| cut.revision.starts_with(prefix)).collect::<Vec<_>>();
    if let [cut] = matching[..] {
        return Ok(cut);
    }

    let message = format!("revision {prefix} does not match exactly one decrease that {workload} still has");
    Err(CommandError::refused(message).hint(command("status", workload).with_flags(" --verify")))
}

pub(super) fn acceptance_hint(cut: &Acceptable, workload: &WorkloadRef) -> Hint {
    hint!["to accept the side effects of a decrease: ", command("allow", workload).operand(&cut.revision)]
}

/// Separates the symptoms from the workload and the revision before them.
pub(super) fn split_symptoms(words: &[String]) -> CommandResult<(&[String], Vec<Symptom>)> {
    let workload_words = if words.first().is_some_and(|word| word.contains('/')) { 1 } else { 2 };
    let (leading, lists) = words.split_at(words.len().min(workload_words + 1));
    let symptoms = lists.iter().flat_map(|list| list.split(',')).map(str::parse).collect::<Result<_, String>>();
    Ok((leading, symptoms.map_err(CommandError::usage)?))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("deployment/web abcd", Some(vec![]))]
    #[case("deployment restarts abcd", Some(vec![]))]
    #[case("deployment web abcd restarts,cpu-pressure", Some(vec![Symptom::Restarts, Symptom::CpuPressure]))]
    #[case("deployment/web abcd restart", None)]
    fn symptoms_follow_the_revision(#[case] line: &str, #[case] want: Option<Vec<Symptom>>) {
        let words = line.split(' ').map(String::from).collect::<Vec<_>>();
        assert_eq!(split_symptoms(&words).ok().map(|(_, symptoms)| symptoms), want);
    }
}
