//! The candidates that remain after the hard facts, and whether they leave a question.

use std::fmt;

use super::answer::{Answer, names};
use super::fit::Fit;
use crate::core::model::workload::WorkloadRef;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::error::{PlacementError, list};
use crate::repository::files::Snapshot;
use crate::repository::prefer::prefer;

/// Which of these candidates is the source of a workload?
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceQuestion {
    pub(crate) workload: WorkloadRef,
    /// The best fit comes first, and bases come last.
    pub(crate) candidates: Vec<Candidate>,
    /// What `{name}` may stand for.
    pub(super) names: Vec<String>,
    pub(super) release: Option<String>,
    /// Set if the source is known, and takes this field of its target from a variable. The question is then whether it
    /// serves only this environment.
    pub(crate) variable_field: Option<&'static str>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub pipeline: Pipeline,
    /// Another candidate fits the cluster where this one does not.
    pub is_refuted: bool,
    /// `None` if it is not offered.
    pub(super) answer: Option<Answer>,
    /// `None` if it was not compared with the cluster.
    pub(super) fit: Option<Fit>,
    pub(super) role: Role,
    /// It sets the workload's namespace itself.
    pub(super) names_namespace: bool,
}

/// In the order of the list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Role {
    Environment,
    /// Others build on it.
    Base,
    /// A chart without values files, if the installed values do not rule that out. It counts unless it is refuted.
    Defaults,
    /// It is offered, but is no reason to ask.
    Spare,
}

impl Candidate {
    pub(crate) const fn uncompared(pipeline: Pipeline, answer: Option<Answer>) -> Self {
        Self { pipeline, is_refuted: false, answer, fit: None, role: Role::Environment, names_namespace: false }
    }

    pub(super) fn compared(
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        pipeline: Pipeline,
        answer: Option<Answer>,
    ) -> Self {
        Self { fit: Fit::of(subject, snapshot, &pipeline), ..Self::uncompared(pipeline, answer) }
    }

    /// A values file that only has keys of the release, as that of an unrelated chart may.
    pub(crate) fn is_foreign(&self) -> bool {
        self.role == Role::Spare && self.fit.as_ref().is_some_and(|fit| fit.is_contradicted() && !fit.has_live_amounts)
    }

    const fn counts(&self) -> bool {
        match self.role {
            Role::Environment | Role::Base => true,
            Role::Defaults => !self.is_refuted,
            Role::Spare => false,
        }
    }
}

impl SourceQuestion {
    pub(crate) fn new(subject: Subject<'_>, mut candidates: Vec<Candidate>) -> Self {
        let fits = candidates.iter().filter_map(|candidate| candidate.fit.clone()).collect::<Vec<_>>();
        for candidate in &mut candidates {
            candidate.is_refuted = candidate.fit.as_ref().is_some_and(|own| fits.iter().any(|fit| fit.refutes(own)));
        }
        candidates.sort_by_key(|one| (one.role, one.fit.is_none(), one.fit.as_ref().map(Fit::distance)));

        let release = subject.live.release_key();
        Self { workload: subject.workload.clone(), candidates, names: names(subject), release, variable_field: None }
    }

    pub(crate) fn of_exclusive_use(
        subject: Subject<'_>,
        source: Pipeline,
        answer: Answer,
        field: &'static str,
    ) -> Self {
        Self { variable_field: Some(field), ..Self::new(subject, vec![Candidate::uncompared(source, Some(answer))]) }
    }

    pub(crate) fn other_environments(&self) -> String {
        let sources = self.environments().map(|one| one.pipeline.label()).collect::<Vec<_>>();
        format!("any other environment that deploys {}", list(&sources))
    }

    pub(crate) fn environments(&self) -> impl Iterator<Item = &Candidate> {
        self.candidates.iter().filter(|one| one.role == Role::Environment)
    }

    /// The environments that no other candidate beats. One that names the workload's namespace beats the rest.
    pub(crate) fn unrefuted(&self) -> impl Iterator<Item = &Pipeline> {
        let has_named = self.names_namespace();
        self.environments()
            .filter(move |one| !one.is_refuted && one.names_namespace == has_named)
            .map(|one| &one.pipeline)
    }

    pub(crate) fn about(&self, workload: &WorkloadRef) -> Self {
        Self { workload: workload.clone(), ..self.clone() }
    }

    pub(crate) fn has_pipeline_of(&self, other: &Candidate) -> bool {
        self.candidates.iter().any(|own| own.pipeline.label() == other.pipeline.label())
    }

    /// Whether the cluster refutes a candidate, and another one explains its amounts too.
    pub(crate) fn has_better_than(&self, candidate: &Candidate) -> bool {
        let is_better =
            |other: &Candidate| !other.is_refuted && other.fit.as_ref().is_some_and(|fit| fit.has_live_amounts);
        candidate.is_refuted && self.candidates.iter().any(is_better)
    }

    /// The only environment, which a hotfix may contradict, or else the only one that the cluster does not speak against.
    /// That is too little for an edit.
    pub(crate) fn likeliest(&self) -> Option<&Pipeline> {
        let is_alone = self.candidates.len() == 1;
        let fits = |one: &&Candidate| !one.is_refuted && !one.fit.as_ref().is_some_and(Fit::is_contradicted);

        let mut likely = self.environments().filter(|one| is_alone || fits(one));
        likely.next().filter(|_| likely.next().is_none()).map(|one| &one.pipeline)
    }

    /// Whether a candidate sets the workload's namespace itself.
    pub(crate) fn names_namespace(&self) -> bool {
        self.candidates.iter().any(|candidate| candidate.names_namespace)
    }

    /// The only candidate, unless the cluster contradicts it.
    pub(super) fn into_only(self) -> Result<Pipeline, PlacementError> {
        match self.candidates.iter().filter(|candidate| candidate.counts()).collect::<Vec<_>>()[..] {
            [only] if !only.fit.as_ref().is_some_and(Fit::is_contradicted) => Ok(only.pipeline.clone()),
            _ => Err(self.into()),
        }
    }

    /// The candidate that an answer selects. A directory selects the only one in it.
    pub(super) fn selected_by(&self, answer: &Answer) -> Option<&Candidate> {
        let is_selected = |candidate: &&Candidate| match (&candidate.answer, answer) {
            (Some(Answer::File(path)), Answer::File(directory)) => std::path::Path::new(path).starts_with(directory),
            (own, _) => own.as_ref() == Some(answer),
        };
        let mut selected = self.candidates.iter().filter(is_selected).collect::<Vec<_>>();
        prefer(&mut selected, |candidate| candidate.answer.as_ref() == Some(answer));
        selected.pop().filter(|_| selected.is_empty())
    }
}

impl From<SourceQuestion> for PlacementError {
    fn from(question: SourceQuestion) -> Self {
        Self::UnknownSource(Box::new(question))
    }
}

impl fmt::Display for SourceQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workload, candidates, .. } = self;
        let mut counted = candidates.iter().filter(|one| one.role != Role::Spare).collect::<Vec<_>>();
        if counted.len() > 1 {
            counted.retain(|one| one.role != Role::Base || one.answer.is_some());
            let mut origins = counted.iter().map(|one| one.pipeline.label()).collect::<Vec<_>>();
            origins.extend((origins.len() == 1).then(|| "what that builds on".to_owned()));
            return write!(
                f,
                "{workload} in namespace {} matches several sources: {}",
                workload.namespace,
                list(&origins)
            );
        }

        let Some(only) = candidates.first() else { return Ok(()) };
        if let Some(field) = self.variable_field {
            let source = only.pipeline.label();
            return write!(f, "the {field} of {source} is a variable, so other environments may deploy it too");
        }
        write!(f, "{} may not be the source of {workload}", only.pipeline.label())?;
        match only.fit.as_ref().map(Fit::fields).filter(|fields| !fields.is_empty()) {
            Some(fields) => write!(f, ": the cluster differs in {fields}"),
            None => Ok(()),
        }
    }
}
