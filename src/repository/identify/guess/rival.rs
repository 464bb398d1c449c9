//! Whether another source may have deployed a Helm release, although today's facts favor the chosen one.
//!
//! The real source has a setting that the release lacks after `helm rollback`, a hotfix or `--reuse-values`, and while a
//! commit waits for its deploy. That setting would choose another environment. So the other source is a **rival** if:
//!
//! | the other source | result |
//! |---|---|
//! | has had the installed values since the last deploy, and no longer has them | undecided |
//! | has matched a revision that the chosen source never has, unless that looks like a deploy of the wrong file | undecided |
//! | has the installed sizes, which the chosen source never had | undecided |
//! | has those sizes, but one fact contradicts it | a doubt |
//! | has matched an earlier revision in any other way | a doubt |
//! | has had the installed values before the oldest revision that Helm has kept | a doubt |
//!
//! A revision does not count if the release has since followed a change that only the chosen source has made, or if it
//! lies between two revisions of the chosen source. Otherwise it counts however many fields differ, because `--set` can
//! change any number.

use std::collections::BTreeSet;

use super::facts::Mismatch;
use super::past::{AtRevision, Field, Gap, Past, Revision, SizeFit};
use crate::repository::doubt::Doubt;

/// What speaks for another source. The stronger rival comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rivalry {
    /// The evidence is equal, so kapr must ask.
    Undecided,
    /// It has matched the revision with this number.
    HadRevision(u64),
    /// Only it has the installed sizes, but a fact has contradicted it in every revision.
    OnlySizes,
}

impl Rivalry {
    /// `None` if `other` is no rival.
    pub(super) fn between(chosen: &Mismatch, other: &Mismatch) -> Option<Self> {
        let pair = Pair { chosen, other, from_outside_git: fields_from_outside_git(&chosen.past)? };
        [pair.by_revisions(), pair.by_dropped_revisions(), Self::by_sizes(chosen, other)].into_iter().flatten().min()
    }

    /// A fact that contradicts both sources does not count.
    pub(super) fn by_sizes(chosen: &Mismatch, other: &Mismatch) -> Option<Self> {
        let (SizeFit::Never, SizeFit::Installed { contradicted }) = (&chosen.past.sizes, &other.past.sizes) else {
            return None;
        };

        match contradicted.iter().filter(|field| !chosen.source.contains_key(*field)).collect::<Vec<_>>()[..] {
            [] => Some(Self::Undecided),
            [field] => {
                let live = other.live.get(field).map_or("", String::as_str);
                (!names(live, &chosen.past, &other.past)).then_some(Self::OnlySizes)
            }
            _ => None,
        }
    }

    /// Whether the user may declare the rival, although the facts speak against it. Sizes alone do not allow that,
    /// because a hotfix may have set them.
    pub(super) const fn may_be_declared(self) -> bool {
        matches!(self, Self::Undecided | Self::HadRevision(_))
    }

    /// `None` if kapr must ask instead.
    pub(super) fn doubt(self, other: String) -> Option<Doubt> {
        match self {
            Self::Undecided => None,
            Self::HadRevision(revision) => Some(Doubt::RevisionOfOtherSource { other, revision }),
            Self::OnlySizes => Some(Doubt::SizesOfOtherSource { other }),
        }
    }
}

/// The fields in which every recent version of a source differs from the installed values. If it is the real source, they
/// come from outside git.
fn fields_from_outside_git(past: &Past) -> Option<Gap> {
    past.revisions.first()?.deployable_gaps.iter().cloned().reduce(|all, one| &all & &one)
}

struct Pair<'a> {
    chosen: &'a Mismatch,
    other: &'a Mismatch,
    /// What the deploy sets besides the chosen source, such as a tag or a secret.
    from_outside_git: Gap,
}

impl Pair<'_> {
    /// Whether a source with this gap has the values, apart from those that come from outside git.
    fn is_match(&self, gap: &Gap) -> bool {
        gap.is_subset(&self.from_outside_git)
    }

    fn by_revisions(&self) -> Option<Rivalry> {
        let revisions = self.chosen.past.revisions.iter().zip(&self.other.past.revisions);

        let mut found = Vec::new();
        let mut is_rolled_back = false;
        for (index, (at_chosen, at_other)) in revisions.enumerate() {
            let change = &at_chosen.revision.change - &self.from_outside_git;
            let is_followed = self.has_followed(at_chosen, &change);

            // Once the release has followed a fact that only the chosen source has, older revisions no longer count. A
            // rollback proves no such thing, because it reads no file.
            let is_own_fact = change.intersection(&self.other.past.gap).any(Field::is_fact);
            if is_followed && is_own_fact && !is_rolled_back {
                break;
            }

            if !is_followed && self.has_other_matched(at_other) {
                if change.is_empty() {
                    found.extend(self.by_equal_revision(&at_chosen.revision));
                } else if !self.was_chosen_deployed_before(index) {
                    found.push(self.by_revision_of_other(at_chosen));
                }
            }
            is_rolled_back |= at_chosen.revision.is_rollback;
        }
        found.into_iter().min()
    }

    /// Whether only the chosen source has matched some revision that is older than the one at `index`.
    fn was_chosen_deployed_before(&self, index: usize) -> bool {
        let mut older = self.chosen.past.revisions.iter().zip(&self.other.past.revisions).skip(index + 1);
        older.any(|(at_chosen, at_other)| {
            let has_chosen_matched = at_chosen.deployable_gaps.iter().any(|gap| self.is_match(gap));
            has_chosen_matched && at_other.has_full_history && !self.has_other_matched(at_other)
        })
    }

    /// Whether the chosen source has made the release's `change` since a revision, or was created with it. Tags are
    /// promoted between environments, so they count only if no fact has changed.
    fn has_followed(&self, at: &AtRevision, change: &Gap) -> bool {
        let facts = change.iter().filter(|field| field.is_fact()).cloned().collect::<Gap>();
        let deciding = if facts.is_empty() { change } else { &facts };
        let had_old_values = at.deployable_gaps.iter().any(|gap| gap.is_disjoint(deciding));

        let is_from_after_deploy = self.chosen.past.revisions.first().is_some_and(|installed| installed.is_added_later);
        let was_created = at.is_added_later && !is_from_after_deploy;
        !change.is_empty() && (had_old_values || was_created)
    }

    /// Whether the other source has fitted a revision as well as the chosen one fits the installed values.
    fn has_other_matched(&self, at: &AtRevision) -> bool {
        // A file from after the deploy is its source only if it has recorded a deploy by hand.
        if at.is_added_later {
            return at.revision.is_installed && at.gaps_since.iter().any(Gap::is_empty);
        }
        at.gaps_since.iter().any(|gap| self.is_match(gap))
    }

    /// For a revision with the installed values. If the other source still has them, it was an ordinary candidate.
    fn by_equal_revision(&self, revision: &Revision) -> Option<Rivalry> {
        let has_changed = !self.is_match(&self.other.past.gap);
        has_changed.then_some(if revision.is_installed {
            Rivalry::Undecided
        } else {
            Rivalry::HadRevision(revision.number)
        })
    }

    /// For a revision that only the other source explains. That is a hotfix or a rollback of the other source, or else
    /// someone has once deployed the wrong file.
    fn by_revision_of_other(&self, at: &AtRevision) -> Rivalry {
        let may_be_hotfix = !self.looks_like_wrong_file(&at.revision) || self.has_other_had_values();
        if may_be_hotfix && at.has_full_history { Rivalry::Undecided } else { Rivalry::HadRevision(at.revision.number) }
    }

    /// A deploy of the wrong file is likelier than a hotfix if the sizes have changed since the revision, or if several
    /// settings have changed and one of them names the chosen source, as `REGION=eu` does.
    fn looks_like_wrong_file(&self, revision: &Revision) -> bool {
        // What both sources have changed since says nothing about them.
        let change = &(&revision.change & &self.other.past.gap) - &self.from_outside_git;
        let has_other_sizes = change.iter().any(Field::is_size);
        let has_several_facts = change.iter().filter(|field| field.is_fact()).count() > 1;

        has_other_sizes || (has_several_facts && self.names_chosen(&revision.changed_facts))
    }

    /// Whether the other source has also matched a revision with the installed values.
    fn has_other_had_values(&self) -> bool {
        let mut with_installed_values =
            self.other.past.revisions.iter().filter(|at| self.is_match(&at.revision.change));
        with_installed_values.any(|at| self.has_other_matched(at))
    }

    /// Every revision that Helm has kept may have reused values that the other source had before it.
    fn by_dropped_revisions(&self) -> Option<Rivalry> {
        let past = &self.other.past;
        let is_unchanged = past.revisions.iter().all(|at| self.is_match(&at.revision.change));
        let has_matched = past.gaps_since_install.iter().any(|gap| self.is_match(gap));
        let oldest = past.revisions.last().filter(|oldest| !oldest.is_added_later)?;

        let may_be_reused = is_unchanged && has_matched && !self.is_match(&past.gap);
        may_be_reused.then_some(Rivalry::HadRevision(oldest.revision.number))
    }

    /// Whether an installed value that `mismatch` contradicts names the chosen source.
    fn names_chosen(&self, mismatch: &Mismatch) -> bool {
        mismatch.contradicted().any(|field| names(&mismatch.live[field], &self.chosen.past, &self.other.past))
    }
}

/// Whether a value has a word that only the name of `one` has.
fn names(value: &str, one: &Past, other: &Past) -> bool {
    let own_words = &words(&one.name) - &words(&other.name);
    words(value).iter().any(|word| own_words.iter().any(|own| abbreviates(own, word) || abbreviates(word, own)))
}

/// `prod` abbreviates `production`, and `us` abbreviates `us1` but not `user`.
fn abbreviates(short: &str, long: &str) -> bool {
    long.strip_prefix(short).is_some_and(|rest| short.len() > 2 || rest.chars().all(|next| next.is_ascii_digit()))
}

fn words(text: &str) -> BTreeSet<String> {
    let all = text.split(|next: char| !next.is_alphanumeric());
    all.filter(|word| word.len() > 1).map(str::to_lowercase).collect()
}
