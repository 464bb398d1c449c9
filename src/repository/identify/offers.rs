//! The answers that kapr offers, each for as many workloads as it can serve.

use std::collections::{BTreeMap, BTreeSet};

use super::answer::{Answer, NAME};
use super::fit::Fit;
use super::unknown::{Candidate, Role, SourceQuestion};
use crate::core::model::workload::WorkloadRef;
use crate::repository::files::{folder, is_yaml};

/// The most answers that are offered.
const MAX_OFFERS: usize = 9;

/// The most candidates from which they are made. Many may belong to other services.
const MAX_CANDIDATES: usize = 24;

pub(crate) struct Offer {
    pub answer: Answer,
    /// The fields in which it differs from the first workload. `None` if it was not compared.
    pub differences: Option<String>,
    pub is_base: bool,
    /// The cluster contradicts it, and fits another candidate.
    pub is_refuted: bool,
    /// The workloads that it serves, each with its expansion. The first workload comes first.
    pub covered: Vec<(WorkloadRef, Answer)>,
}

impl Offer {
    pub(crate) fn is_pattern(&self) -> bool {
        self.covered.iter().any(|(_, expansion)| *expansion != self.answer)
    }

    pub(crate) fn covers(&self, workload: &WorkloadRef) -> bool {
        self.covered.iter().any(|(own, _)| own == workload)
    }
}

/// The answers to the first of the questions.
pub(crate) fn offers(questions: &[&SourceQuestion]) -> Vec<Offer> {
    let Some(first) = questions.first() else { return Vec::new() };
    let candidates = first.candidates.iter().filter_map(|candidate| Some((candidate, candidate.answer.as_ref()?)));

    let mut offers = Vec::new();
    for (candidate, literal) in candidates.take(MAX_CANDIDATES) {
        let variants = variants(literal, &first.names).into_iter().map(|answer| Offer {
            covered: covered(questions, &answer, candidate),
            answer,
            differences: candidate.fit.as_ref().map(Fit::fields),
            is_base: candidate.role == Role::Base,
            is_refuted: candidate.is_refuted,
        });
        // Of those that serve equally many, this takes the first.
        offers.extend(variants.rev().max_by_key(|offer| offer.covered.len()));
    }

    let expansions = offers.iter().filter(|offer| offer.is_pattern()).flat_map(|offer| &offer.covered);
    let of_other_services = expansions.map(|(_, expansion)| expansion.clone()).collect::<BTreeSet<_>>();
    offers.retain(|offer| !of_other_services.contains(&offer.answer));
    offers.truncate(MAX_OFFERS);
    offers
}

/// The answer itself, the directory of a plain manifest, and a pattern for each name.
fn variants(literal: &Answer, names: &[String]) -> Vec<Answer> {
    let mut variants = vec![literal.clone()];
    if let Answer::File(path) = literal
        && is_yaml(path)
        && path.contains('/')
    {
        variants.push(Answer::File(folder(path).to_owned()));
    }
    variants.extend(names.iter().map(|name| literal.as_pattern(name)).filter(|pattern| pattern != literal));
    variants
}

/// Empty unless the answer selects `own` for the first question.
///
/// Files that name no namespace serve only one, and values files only one release.
fn covered(questions: &[&SourceQuestion], answer: &Answer, own: &Candidate) -> Vec<(WorkloadRef, Answer)> {
    let mut served = Vec::new();
    for (index, &question) in questions.iter().enumerate() {
        let mut expansions = question.names.iter().map(|name| answer.with_paths(|path| path.replace(NAME, name)));
        match expansions.find_map(|expansion| Some((question.selected_by(&expansion)?, expansion))) {
            Some((candidate, _)) if index == 0 && candidate != own => return Vec::new(),
            None if index == 0 => return Vec::new(),
            Some((candidate, expansion)) if own.is_refuted || !candidate.is_refuted => {
                served.push(Served { question, candidate, expansion });
            }
            _ => {}
        }
    }

    let mut scopes = BTreeMap::<_, BTreeSet<_>>::new();
    for one in &served {
        scopes.entry(&one.expansion).or_default().insert(one.scope());
    }
    let is_certain = |one: &&Served<'_>| {
        one.scope() == served[0].scope() || one.candidate.names_namespace || scopes[&one.expansion].len() == 1
    };
    served.iter().filter(is_certain).map(|one| (one.question.workload.clone(), one.expansion.clone())).collect()
}

struct Served<'a> {
    question: &'a SourceQuestion,
    candidate: &'a Candidate,
    expansion: Answer,
}

impl Served<'_> {
    fn scope(&self) -> (&str, Option<&String>) {
        let is_release = matches!(self.expansion, Answer::Release { .. });
        (&self.question.workload.namespace, self.question.release.as_ref().filter(|_| is_release))
    }
}
