//! Whether another source may have deployed a Helm release, although today's facts favor the chosen one.
//!
//! The real source has a setting that the release lacks after `helm rollback`, a hotfix or `--reuse-values`, and while a
//! commit waits for its deploy. That setting would choose another environment. So the other source is a **rival** if:
//!
//! | the other source | result |
//! |---|---|
//! | had the installed values at the last deploy | undecided |
//! | has had the installed sizes, and the values of a revision that the chosen source never had | undecided |
//! | has the installed sizes, which the chosen source never had | undecided |
//! | has those sizes, but one fact contradicts it | a doubt |
//! | had the values of an earlier revision in any other way | a doubt |
//! | is one change away from the installed values, and the clone is too shallow to date that change | a doubt |
//!
//! A revision does not count if the release has since followed a change of the chosen source, or if a fact that tells
//! the two apart names the environment, like `REGION=eu`.

use std::collections::BTreeSet;

use super::facts::{Mismatch, facts};
use super::past::{AtRevision, Compared, Field, Gap, Past, SizeFit};
use super::release::{InstalledValues, drop_files_of_other_releases, former_versions};
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::json::leaves;

/// What speaks for another source. The stronger rival comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rivalry {
    /// As much as for the chosen one.
    Undecided,
    HadRevision(u64),
    UndatedChange,
    OnlySizes,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rival<'a> {
    pub rivalry: Rivalry,
    pub file: &'a str,
}

impl Rivalry {
    /// `None` if `other` is no rival.
    pub(super) fn between(chosen: &Mismatch, other: &Mismatch) -> Option<Self> {
        let pair = Pair { chosen, other, outside: outside_fields(&chosen.past)? };
        [pair.by_revisions(), pair.by_undated_change(), pair.by_sizes()].into_iter().flatten().min()
    }

    /// Whether the user may declare the rival, although the facts speak against it.
    pub(super) fn may_be_declared(self) -> bool {
        self != Self::OnlySizes
    }

    /// `None` if kapr must ask instead.
    pub(super) fn doubt(self, other: String) -> Option<Doubt> {
        match self {
            Self::Undecided => None,
            Self::HadRevision(revision) => Some(Doubt::RevisionOfOtherSource { other, revision }),
            Self::UndatedChange => Some(Doubt::HistoryIncomplete { other }),
            Self::OnlySizes => Some(Doubt::SizesOfOtherSource { other }),
        }
    }
}

/// The fields in which every recent version of a source differs from the installed values. If it is the real source, they
/// come from outside git.
fn outside_fields(past: &Past) -> Option<Gap> {
    past.revisions.first()?.deployable_gaps.iter().cloned().reduce(|all, one| &all & &one)
}

struct Pair<'a> {
    chosen: &'a Mismatch,
    other: &'a Mismatch,
    outside: Gap,
}

impl Pair<'_> {
    fn by_revisions(&self) -> Option<Rivalry> {
        let revisions = self.chosen.past.revisions.iter().zip(&self.other.past.revisions);

        let mut found = Vec::new();
        let mut is_rolled_back = false;
        for (index, (own, others)) in revisions.enumerate() {
            let change = &own.change - &self.outside;
            let is_followed = self.has_followed(own, &change);

            // Anything older is then out of date. But a rollback reads no file, so it only seems to follow one.
            if is_followed && !is_rolled_back && change.iter().any(Field::is_fact) {
                break;
            }
            is_rolled_back |= own.is_rollback;

            let is_installed = index == 0;
            if !is_followed && self.other_has_had(others, is_installed) {
                let rivalry =
                    if change.is_empty() { self.unchanged(own, is_installed) } else { self.unexplained(own, &change) };
                found.extend(rivalry);
            }
        }
        found.into_iter().min()
    }

    /// Whether the chosen source has made the release's `change` since a revision, or was created with it. Tags are
    /// promoted between environments, so they count only if no fact has changed.
    fn has_followed(&self, revision: &AtRevision, change: &Gap) -> bool {
        let facts = change.iter().filter(|field| field.is_fact()).cloned().collect::<Gap>();
        let deciding = if facts.is_empty() { change } else { &facts };
        let had_old_values = revision.deployable_gaps.iter().any(|gap| gap.is_disjoint(deciding));

        let is_from_after_deploy = self.chosen.past.revisions.first().is_some_and(|installed| installed.is_added_later);
        let was_created = revision.is_added_later && !is_from_after_deploy;
        !change.is_empty() && (had_old_values || was_created)
    }

    /// Whether the other source has fitted a revision as well as the chosen one fits the installed values.
    fn other_has_had(&self, revision: &AtRevision, is_installed: bool) -> bool {
        // A file from after the deploy is its source only if it has recorded a deploy by hand.
        if revision.is_added_later {
            return is_installed && revision.gaps_since.iter().any(Gap::is_empty);
        }
        revision.gaps_since.iter().any(|gap| gap.is_subset(&self.outside))
    }

    /// For a revision with the installed values. If the other source still has them, it was an ordinary candidate.
    fn unchanged(&self, revision: &AtRevision, is_installed: bool) -> Option<Rivalry> {
        let has_changed = !self.other.past.gap.is_subset(&self.outside);
        has_changed.then_some(if is_installed { Rivalry::Undecided } else { Rivalry::HadRevision(revision.number) })
    }

    /// For a revision that only the other source explains. That is a hotfix or a rollback of the other source, or else
    /// someone has once deployed the wrong file.
    fn unexplained(&self, revision: &AtRevision, change: &Gap) -> Option<Rivalry> {
        if self.other_has_had_installed_values() && revision.is_whole {
            return Some(Rivalry::Undecided);
        }

        let has_same_sizes = !change.iter().any(Field::is_size);
        let facts = &revision.changed_facts;
        if self.names_chosen(facts) || !has_same_sizes && self.names_other(facts) {
            return None;
        }
        Some(if has_same_sizes && revision.is_whole {
            Rivalry::Undecided
        } else {
            Rivalry::HadRevision(revision.number)
        })
    }

    fn other_has_had_installed_values(&self) -> bool {
        let mut unchanged = self.other.past.revisions.iter().filter(|one| one.change.is_subset(&self.outside));
        unchanged.any(|revision| self.other_has_had(revision, false))
    }

    fn by_undated_change(&self) -> Option<Rivalry> {
        self.other.past.revisions.first().filter(|installed| !installed.is_whole)?;

        let gap = &self.other.past.gap - &self.outside;
        let only_adds =
            gap.iter().all(|field| matches!(field, Field::Fact(name) if !self.other.live.contains_key(name)));
        let has_sizes = matches!(self.other.past.sizes, SizeFit::Installed { .. });
        let has_one_other_fact = has_sizes && gap.len() == 1 && gap.iter().all(Field::is_fact);

        let is_named = self.names_chosen(self.other) || self.names_other(self.other);
        (!gap.is_empty() && (only_adds || has_one_other_fact) && !is_named).then_some(Rivalry::UndatedChange)
    }

    /// A fact that contradicts both sources does not count.
    fn by_sizes(&self) -> Option<Rivalry> {
        let (SizeFit::Never, SizeFit::Installed { contradicted }) = (&self.chosen.past.sizes, &self.other.past.sizes)
        else {
            return None;
        };

        match contradicted.iter().filter(|field| !self.chosen.source.contains_key(*field)).collect::<Vec<_>>()[..] {
            [] => Some(Rivalry::Undecided),
            [field] => {
                let live = self.other.live.get(field).map_or("", String::as_str);
                (!names(live, &self.chosen.past, &self.other.past)).then_some(Rivalry::OnlySizes)
            }
            _ => None,
        }
    }

    /// Whether an installed value that `mismatch` contradicts names the chosen source.
    fn names_chosen(&self, mismatch: &Mismatch) -> bool {
        mismatch.contradicted().any(|field| names(&mismatch.live[field], &self.chosen.past, &self.other.past))
    }

    /// Whether a value that the release contradicts names the other source.
    fn names_other(&self, mismatch: &Mismatch) -> bool {
        mismatch.contradicted().any(|field| names(&mismatch.source[field], &self.other.past, &self.chosen.past))
    }
}

/// Whether a value has a word that only the name of `one` has. `prod` also matches `production`.
fn names(value: &str, one: &Past, other: &Past) -> bool {
    let own_words = &words(&one.name) - &words(&other.name);
    words(value).iter().any(|word| own_words.iter().any(|own| word.starts_with(own) || own.starts_with(word)))
}

fn words(text: &str) -> BTreeSet<String> {
    let all = text.split(|next: char| !next.is_alphanumeric());
    all.filter(|word| word.len() > 1).map(str::to_lowercase).collect()
}

/// For the `layers` of a plain Helm release: the other last file for which most speaks.
pub(super) fn strongest_rival<'a>(
    subject: Subject<'a>,
    installed: InstalledValues<'a>,
    layers: &'a [String],
) -> Option<Rival<'a>> {
    let (last, below) = layers.split_last()?;
    let own = with_past(subject, installed, layers);

    let mut files = similar_files(installed, &own, below);
    let former = former_versions(subject, installed).into_iter().filter(|one| installed.is_identical(&one.values));
    files.extend(former.map(|version| version.file));
    files.push(last);
    drop_files_of_other_releases(&mut files, subject.release_name(), &subject.live.release_names);
    files.retain(|file| layers.iter().all(|layer| layer != file));

    let rivals = files.into_iter().filter_map(|file| {
        let other = with_past(subject, installed, &[below, &[file.to_owned()]].concat());
        Some(Rival { rivalry: Rivalry::between(&own, &other)?, file })
    });
    rivals.min()
}

/// The files that have some installed value. One that lacks most of what the chosen source supplies belongs to another
/// application.
fn similar_files<'a>(installed: InstalledValues<'a>, own: &Mismatch, below: &[String]) -> Vec<&'a str> {
    let supplied = facts(installed.config).len().saturating_sub(own.live.len());
    let paths = leaves(installed.config).into_keys().collect::<Vec<_>>();

    let mut files = installed.files_with_values_at(&paths);
    files.retain(|file| {
        let other = Mismatch::between(&installed.merged(&[below, &[(*file).to_owned()]].concat()), installed.config);
        let lacking =
            other.live.keys().filter(|field| !own.live.contains_key(*field) && !other.source.contains_key(*field));
        2 * lacking.count() <= supplied
    });
    files
}

fn with_past(subject: Subject<'_>, installed: InstalledValues<'_>, layers: &[String]) -> Mismatch {
    let past = Past::of(subject, installed.snapshot, Compared::files(layers), |snapshot| {
        InstalledValues { snapshot, ..installed }.merged(layers)
    });
    Mismatch { past, ..Mismatch::between(&installed.merged(layers), installed.config) }
}
