//! Gives a restored amount its old spelling. With `500m` in place of `0.5`, the line would still be a change of the
//! branch, and could conflict with the deployed branch.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use similar::{DiffTag, TextDiff};

use crate::core::model::resources::ResourceKey;
use crate::repository::json;

static AMOUNT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"["']?([0-9.]+[a-zA-Z]*)["']?"#).expect("the pattern is valid"));

/// `edited` is `current` with values taken out. Of its edited lines, those that say what `base` says become those of `base`.
pub(super) fn as_in_base(base: &str, current: &str, edited: &str) -> String {
    let edit = TextDiff::from_lines(current, edited);
    let changes = edit.ops().iter().filter(|one| one.tag() != DiffTag::Equal);
    let edited_lines = changes.flat_map(similar::DiffOp::new_range).collect::<BTreeSet<_>>();

    let base_lines = base.split_inclusive('\n').collect::<Vec<_>>();
    let mut lines = edited.split_inclusive('\n').collect::<Vec<_>>();
    for change in TextDiff::from_lines(base, edited).ops().iter().filter(|one| one.tag() == DiffTag::Replace) {
        for (old, new) in change.old_range().zip(change.new_range()).filter(|(_, new)| edited_lines.contains(new)) {
            if let (Some(old), Some(new)) = (base_lines.get(old), lines.get_mut(new))
                && with_plain_amounts(old) == with_plain_amounts(new)
            {
                *new = old;
            }
        }
    }
    lines.concat()
}

fn with_plain_amounts(line: &str) -> String {
    let plain = AMOUNT.replace_all(line, |found: &Captures<'_>| {
        let mut amounts =
            ResourceKey::REQUESTS.iter().filter_map(|key| Some((key, json::quantity(*key, &found[1].into())?)));
        amounts.next().map_or_else(|| found[0].to_owned(), |(key, amount)| format!("{key}={amount}"))
    });
    plain.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_restored_amounts_get_their_old_spelling() {
        let base = "tag: 1.1\ncpu: \"0.5\"\nmemory: 1024Mi\nlimit: 2\n";
        let current = "tag: 1.10\ncpu: 200m\nmemory: 512Mi\nlimit: 1\n";
        let edited = "tag: 1.10\ncpu: 500m\nmemory: 1Gi\nlimit: 3\n";
        assert_eq!(as_in_base(base, current, edited), "tag: 1.10\ncpu: \"0.5\"\nmemory: 1024Mi\nlimit: 3\n");
    }
}
