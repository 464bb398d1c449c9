//! What the cluster says about the flags that name a source.

use super::fit::Fit;
use super::unknown::{Candidate, Role};
use super::values_files::variations;
use super::{Sought, Source, identify};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::error::PlacementError;
use crate::repository::files::Snapshot;
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::{NamedBy, Naming};

pub(crate) enum Verdict {
    /// They do not lead to the workload.
    Elsewhere(PlacementError),
    /// Nothing tells the candidates apart, or `.kapr.yaml` has the same answer.
    Neutral,
    /// It fits where each other environment does not.
    Confirmed,
    /// The cluster contradicts it, and fits another candidate.
    Refuted(PlacementError),
}

/// `named` is the source to which the `flags` lead.
pub(crate) fn verdict(sought: Sought<'_>, snapshot: Snapshot<'_>, flags: &Naming, named: &Source) -> Verdict {
    let subject = sought.subject;
    let origin = named.pipeline.label();
    let saved = Naming { named_by: None, ..flags.without_source() };
    if identify(sought, snapshot, &saved).is_ok_and(|known| known.pipeline.label() == origin) {
        return Verdict::Neutral;
    }

    let history = DeployHistory::of(subject);
    let unnamed = Naming { named_by: Some(NamedBy::Nothing), ..saved };
    let mut candidates = match identify(sought.without_twins(), snapshot, &unnamed) {
        Ok(known) => vec![Candidate::compared(subject, history.tip(), known.pipeline, None)],
        Err(PlacementError::UnknownSource(question)) => question.candidates,
        Err(_) => Vec::new(),
    };
    if let Build::Helm(helm @ HelmBuild { helmfile: None, .. }) = &named.pipeline.root
        && named.pipeline.hops.is_empty()
        && subject.live.release.is_none()
    {
        candidates.extend(variations(subject, history.tip(), helm));
    }

    let (same, mut rivals): (Vec<_>, Vec<_>) = candidates.iter().partition(|one| one.pipeline.label() == origin);
    let Some(own) = Fit::of(subject, history.tip(), &named.pipeline) else { return Verdict::Neutral };

    // One `--values-file` may be the last of several layers.
    let fits = same.iter().filter_map(|candidate| candidate.fit.as_ref()).chain([&own]);
    let refutes = |rival: &&&Candidate| rival.fit.as_ref().is_some_and(|fit| fits.clone().all(|one| fit.refutes(one)));
    if let Some(rival) = rivals.iter().find(refutes) {
        let (workload, rival) = (subject.workload.to_string(), rival.pipeline.label());
        return Verdict::Refuted(PlacementError::OtherEnvironment { workload, origin, fields: own.fields(), rival });
    }

    rivals.retain(|rival| rival.role == Role::Environment);
    let is_refuted = |rival: &&Candidate| rival.fit.as_ref().is_some_and(|fit| own.refutes(fit));
    if !rivals.is_empty() && rivals.iter().all(is_refuted) { Verdict::Confirmed } else { Verdict::Neutral }
}
