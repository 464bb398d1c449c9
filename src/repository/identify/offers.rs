//! The answers that kapr offers, each for as many workloads as it can serve.

use std::collections::{BTreeMap, BTreeSet};

use super::answer::{Answer, NAME};
use super::fit::Fit;
use super::unknown::{Candidate, Role, SourceQuestion};
use crate::core::model::workload::WorkloadRef;
use crate::repository::Naming;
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
    /// See [`SourceQuestion::variable_field`].
    pub variable_field: Option<&'static str>,
    /// A workload that contradicts it, and fits another candidate.
    pub refuted_by: Option<WorkloadRef>,
    /// The workloads that it serves, each with its expansion. The first workload comes first.
    pub covered: Vec<(WorkloadRef, Answer)>,
}

impl Offer {
    pub(crate) fn naming(&self) -> Naming {
        Naming { is_exclusive: self.variable_field.is_some(), ..self.answer.naming() }
    }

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
        let variants = variants(literal, &first.names).into_iter().map(|answer| {
            let served = served(questions, &answer, candidate);
            Offer {
                answer,
                differences: candidate.fit.as_ref().map(Fit::fields),
                variable_field: first.variable_field,
                is_base: candidate.role == Role::Base,
                refuted_by: served.iter().find(|one| one.candidate.is_refuted).map(|one| one.question.workload.clone()),
                covered: served.into_iter().map(|one| (one.question.workload.clone(), one.expansion)).collect(),
            }
        });
        // Of those that serve equally many, this takes the first.
        offers.extend(variants.rev().max_by_key(|offer| offer.covered.len()));
    }

    let mut of_other_services = BTreeSet::new();
    for offer in &offers {
        let mut paths = offer.covered.iter().filter_map(|(_, expansion)| expansion.own_path());
        let own = paths.next();
        of_other_services.extend(paths.filter(|path| Some(*path) != own).cloned());
    }
    offers.retain(|offer| offer.answer.own_path().is_none_or(|path| !of_other_services.contains(path)));
    offers.truncate(MAX_OFFERS);
    offers
}

/// Takes out the first of the questions, and those that an answer to it covers.
pub(crate) fn take_asked<'a>(open: &mut Vec<&'a SourceQuestion>, answer: Option<&Offer>) -> Vec<&'a WorkloadRef> {
    let first = open.first().map(|question| question.workload.clone());
    let is_asked = |one: &WorkloadRef| first.as_ref() == Some(one) || answer.is_some_and(|offer| offer.covers(one));
    open.extract_if(.., |question| is_asked(&question.workload)).map(|question| &question.workload).collect()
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
/// Files that name no namespace serve only one, and values files only one release. A workload that fits another
/// candidate gets a question of its own, unless the entry for the first workload would apply to it anyway.
fn served<'a>(questions: &[&'a SourceQuestion], answer: &Answer, own: &Candidate) -> Vec<Served<'a>> {
    let serve = |question: &&'a SourceQuestion| {
        let mut expansions = question.names.iter().map(|name| answer.with_paths(|path| path.replace(NAME, name)));
        expansions
            .find_map(|expansion| Some(Served { question, candidate: question.selected_by(&expansion)?, expansion }))
    };
    let Some(first) = serve(&questions[0]).filter(|first| first.candidate == own) else { return Vec::new() };

    let is_for_each_workload = matches!(answer, Answer::File(_)) && *answer == first.expansion;
    let is_same_question =
        |one: &&&SourceQuestion| one.variable_field.is_some() == first.question.variable_field.is_some();
    let mut served = questions.iter().filter(is_same_question).filter_map(serve).collect::<Vec<_>>();
    served.retain(|one| {
        let has_same_entry = !is_for_each_workload && one.scope().0 == first.scope().0;
        own.is_refuted || !one.candidate.is_refuted || has_same_entry
    });

    let mut scopes = BTreeMap::<_, BTreeSet<_>>::new();
    for one in &served {
        scopes.entry(one.expansion.clone()).or_default().insert(one.scope());
    }
    served.retain(|one| {
        one.scope() == first.scope() || one.candidate.names_namespace || scopes[&one.expansion].len() == 1
    });
    served
}

struct Served<'a> {
    question: &'a SourceQuestion,
    candidate: &'a Candidate,
    expansion: Answer,
}

impl<'a> Served<'a> {
    fn scope(&self) -> (&'a str, Option<&'a String>) {
        let is_release = matches!(self.expansion, Answer::Release { .. });
        (&self.question.workload.namespace, self.question.release.as_ref().filter(|_| is_release))
    }
}
