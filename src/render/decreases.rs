//! The decreases that a rollback leaves, in its prompt, its result and its refusal.

use super::connection_flags::ConnectionFlags;
use super::term::style::Line;
use super::term::text::sanitize;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::record::standing::timeline::Author;
use crate::core::rollout::undo::Decrease;

/// A labeled line.
pub(crate) struct Field {
    pub label: &'static str,
    pub text: Line,
}

/// `run 1 (2027-01-01 10:00 UTC) lowered app: requests.cpu from 300m`.
fn describe(decrease: &Decrease) -> String {
    let date = decrease.since.map(|since| format!(" ({})", since.strftime("%Y-%m-%d %H:%M UTC")));
    let lowered = (!decrease.before.is_empty()).then(|| format!("lowered {}", old_amounts(&decrease.before)));
    let added = (!decrease.added.is_empty()).then(|| {
        format!("added {}, which only an edit in git and a deploy can remove", format_values(&decrease.added))
    });

    let actions = lowered.into_iter().chain(added).collect::<Vec<_>>().join(", and ");
    let author = match decrease.run {
        None if decrease.is_in_place => "a resize outside kapr".to_owned(),
        run => run.map_or(Author::Release, Author::Run).to_string(),
    };
    sanitize(&format!("{author}{} {actions}", date.unwrap_or_default())).into_owned()
}

fn old_amounts(values: &ContainerResources) -> String {
    let containers = values.iter().map(|(name, resources)| {
        let amounts = resources.present().map(|(key, amount)| format!("{key} from {}", key.display(amount)));
        format!("{name}: {}", amounts.collect::<Vec<_>>().join(", "))
    });
    containers.collect::<Vec<_>>().join("; ")
}

/// A line for each decrease, and one for its command. `prefix` names the workload among several.
pub(crate) fn fields(decreases: &[Decrease], prefix: &str, flags: &ConnectionFlags) -> Vec<Field> {
    let mut fields = Vec::new();
    for decrease in decreases {
        fields.push(Field { label: "stays", text: format!("{prefix}{}", describe(decrease)).into() });
        fields
            .extend(decrease.restore.clone().map(|restore| Field { label: "restore", text: flags.hint_line(restore) }));
    }
    fields
}

pub(crate) fn hint(decrease: &Decrease) -> Hint {
    match decrease.restore.clone() {
        Some(restore) => hint![describe(decrease), "; to restore that: ", restore],
        None => describe(decrease).into(),
    }
}
