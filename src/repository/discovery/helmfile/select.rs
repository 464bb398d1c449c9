//! The choice of the Helmfile release and environment that installed a workload.

use serde_json::Value;

use super::Release;
use crate::manifest::gotmpl::PLACEHOLDER;
use crate::repository::discovery::distance::{contradictions, keep_closest, prefer};
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::select::{CandidateSource, Lookup};
use crate::repository::error::{PlacementError, list};
use crate::repository::json::{self, string};
use crate::repository::render::build::Build;

/// A release that may be the workload's, compared with the installed values.
#[derive(Clone)]
struct Candidate<'a> {
    release: &'a Release,
    /// The number of values that differ from the installed ones, or that only the installed release has.
    distance: usize,
    /// Any difference may be due to an unknown template action.
    is_consistent: bool,
    is_equal: bool,
}

impl<'a> Lookup<'a> {
    /// The releases with the name and namespace of the workload's release, in all environments.
    pub(crate) fn helmfile_releases(&self) -> Vec<&'a Release> {
        let is_from_template = || self.live.label("helm.sh/chart").is_some() && self.definitions().is_empty();
        if self.live.release_name().is_none() && !is_from_template() {
            return Vec::new();
        }
        let mut releases = self.catalog.helmfiles.releases.iter().collect::<Vec<_>>();
        releases.retain(|release| fits(release.name(), self.release_name()) && self.is_in_own_namespace(release));
        prefer(&mut releases, |release| release.name() == self.release_name());
        releases
    }

    /// Whether `release` may be installed in the namespace of the workload's release.
    pub(crate) fn is_in_own_namespace(&self, release: &Release) -> bool {
        let namespace = self.live.release_namespace().unwrap_or(&self.workload.namespace);
        release.namespace().is_none_or(|own| fits(own, namespace))
    }

    /// For a source that was found without the helmfile, because no environment has the installed values. A release
    /// that reads the same values may be this one with newer values, or another one.
    pub(crate) fn with_helmfile_doubt(&self, mut selected: CandidateSource) -> CandidateSource {
        let Build::Helm(helm) = &selected.resolved.leaf else { return selected };
        let shares_values =
            |release: &&Release| helm.files.last().map_or(release.chart == helm.chart, |file| release.reads(file));
        if let Some(release) = self.helmfile_releases().into_iter().find(shares_values) {
            let reason = format!("{} does not match the cluster, so it may be another environment", release.label());
            selected.unverified_reason.get_or_insert(reason);
        }
        selected
    }

    /// `None` if no helmfile has the workload's release, or none of those releases reads the named file.
    pub(crate) fn select_in_helmfiles(&self) -> Option<Result<CandidateSource, PlacementError>> {
        let all = self.helmfile_releases().into_iter().map(|release| self.compare(release)).collect::<Vec<_>>();
        let (workload, mut candidates) = (self.workload.clone(), all.clone());
        if let Some(path) = self.options.named_file() {
            let is_named = |file: &String| file == path || file.starts_with(&format!("{path}/"));
            let reads = |candidate: &Candidate<'_>| {
                self.catalog.inputs(&self.pipeline(candidate.release).root).files.iter().any(is_named)
            };
            candidates.retain(reads);
        }
        // An environment that may be unused is this one only if no other fits.
        let is_used = |candidate: &Candidate<'_>| !candidate.release.may_be_unused;
        if candidates.iter().any(|candidate| is_used(candidate) && candidate.is_consistent)
            || !candidates.iter().any(|candidate| candidate.is_consistent)
        {
            prefer(&mut candidates, is_used);
        }
        let origin = candidates.first()?.release.label();
        if self.live.release.is_none() {
            let pipelines = candidates.iter().map(|candidate| self.pipeline(candidate.release));
            return Some(self.select_among(pipelines.collect()));
        }
        keep_closest(&mut candidates, |candidate| candidate.distance);
        let mut mismatch = None;
        if candidates.iter().any(|candidate| candidate.is_consistent) {
            // An environment that is as close, but has drifted, may still be the right one.
            let best = candidates.iter().filter(|candidate| candidate.is_consistent).map(|one| one.distance).min();
            candidates.retain(|candidate| candidate.is_consistent || Some(candidate.distance) <= best);
            prefer(&mut candidates, |candidate| candidate.is_equal);
        } else {
            let files = candidates[0].release.values_files().map(str::to_owned).collect::<Vec<_>>();
            let files = if files.is_empty() { origin } else { list(&files) };
            let (origin, reason) =
                (candidates[0].release.label(), format!("the values of the installed release differ from {files}"));
            match (self.options.named_file(), all.iter().find(|other| other.is_consistent && other.distance == 0)) {
                (None, _) => return Some(Err(PlacementError::Unconfirmed { workload, origin, reason })),
                (Some(file), Some(other)) => {
                    let (file, origin) = (file.to_owned(), other.release.label());
                    return Some(Err(PlacementError::NotRead { workload, file, origin }));
                }
                (Some(_), None) => mismatch = Some(reason),
            }
        }
        let mut twins = candidates.iter().map(|candidate| self.pipeline(candidate.release)).collect::<Vec<_>>();
        if twins.len() > 1 && !self.options.allow_shared {
            let origins = twins.iter().map(Pipeline::label).collect();
            let files = candidates.iter().filter_map(|candidate| self.distinguishing_file(candidate.release)).collect();
            return Some(Err(PlacementError::Ambiguous { workload, origins, files }));
        }
        let selected = self.select_among(vec![twins.remove(0)]);
        Some(selected.map(|selected| CandidateSource { unverified_reason: mismatch, twins, ..selected }))
    }

    /// A file that `release` reads, and that the same release does not read in any other environment.
    pub(crate) fn distinguishing_file(&self, release: &Release) -> Option<String> {
        let releases = self.helmfile_releases();
        let is_own = |file: &String| {
            let mut others = releases.iter().filter(|other| !other.may_be_unused && !std::ptr::eq(**other, release));
            !others.any(|other| other.reads(file))
        };
        release.values_files().rev().map(str::to_owned).chain(release.inputs()).find(is_own)
    }

    fn pipeline(&self, release: &Release) -> Pipeline {
        Pipeline::of(Build::Helm(release.build(self.snapshot, self.release_name(), &self.workload.namespace)))
    }

    fn compare(&self, release: &'a Release) -> Candidate<'a> {
        let Some(installed) = self.installed_values() else {
            return Candidate { release, distance: 0, is_consistent: true, is_equal: false };
        };
        let values = release.values(self.snapshot);
        let is_masked = |value: &Value| string(value).contains(PLACEHOLDER);
        let is_missing = |path: &&json::JsonPath| {
            json::get(&values.merged, path).is_null()
                && !(0..path.len()).any(|depth| is_masked(json::get(&values.merged, &path[..depth])))
        };
        let missing = installed.stable_paths().iter().filter(is_missing).count();
        let differing = contradictions(&values.merged, installed.config);
        Candidate {
            release,
            distance: differing + missing,
            is_consistent: differing == 0 && (missing == 0 || values.unknown_reason.is_some()),
            is_equal: installed.equals(&values.merged, self.desired),
        }
    }
}

/// Whether a name with unknown parts can be `actual`.
pub(super) fn fits(name: &str, actual: &str) -> bool {
    match (name.split_once(PLACEHOLDER), name.rsplit_once(PLACEHOLDER)) {
        (Some((start, _)), Some((_, end))) => actual.starts_with(start) && actual.ends_with(end),
        _ => name == actual,
    }
}
