//! Whether another source may have deployed a workload that Helm has not installed, although today's facts favor the
//! chosen one. `rival.rs` answers that for a Helm release.
//!
//! | the other source | why it may be the real one |
//! |---|---|
//! | differs from the workload only in what was changed by hand | `kubectl set env` or `kubectl rollout undo` |
//! | fits better, but names no namespace | `kubectl apply -n` |
//! | has had the deployed replicas and resources, which the chosen one has not had | a deploy of uncommitted files |
//! | has had the oldest pod templates of the workload, which the chosen one has not | a deploy of files that git lacks |
//! | fits better, but only the default branch has it | the checkout is older than the environment |
//!
//! Each raises only a doubt. If the sizes favor the chosen source, a rival counts only if it has had both the deployed sizes
//! and the oldest pod templates.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::slice;

use serde_json::Value;

use super::deployed::{files_of, lasting_mismatch, rendered_by, workload_mismatch};
use super::deployed_sizes::{DeployedSizes, has_resources};
use super::earlier_templates::EarlierTemplates;
use super::facts::{Mismatch, is_resource};
use super::past::{Past, SizeFit};
use super::rival::Rivalry;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::files::{Edits, Snapshot, is_kustomization};
use crate::repository::hand_edits::Managers;
use crate::repository::identify::Source;
use crate::repository::render::build::Build;

/// The most files of the default branch that are rendered.
const MAX_NEW_FILES: usize = 8;

/// A source, compared with the live workload.
struct Fit {
    pipeline: Pipeline,
    rendered: Value,
    mismatch: Mismatch,
}

struct Choice<'a> {
    subject: Subject<'a>,
    snapshot: Snapshot<'a>,
    source: &'a Source,
    chosen: Fit,
    deployed: Option<DeployedSizes>,
    /// The live resources were set by hand, so they identify no source.
    has_edited_resources: bool,
}

/// `candidates` are all sources in the checkout that render the workload.
pub(super) fn doubt_about_rivals(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    source: &Source,
    candidates: &[Source],
) -> Option<Doubt> {
    let chosen = Fit::of(subject, snapshot, source)?;
    if candidates.len() == 1 && chosen.mismatch.fields().is_empty() {
        return None;
    }

    let live = &subject.live.workload;
    let has_edited_resources = Managers::of(live).without_undo().edited_paths().any(|path| is_resource(&path));
    let deployed = DeployedSizes::of(subject.live);
    let choice = Choice { subject, snapshot, source, chosen, deployed, has_edited_resources };

    let others = candidates.iter().filter(|other| other.pipeline != source.pipeline);
    let others = others.filter_map(|other| Fit::of(subject, snapshot, other));
    let (of_other_sizes, others): (Vec<_>, Vec<_>) =
        others.partition(|other| choice.do_sizes_favor(&choice.chosen, other));

    choice
        .by_hand_edits(&others)
        .or_else(|| choice.by_better_fit(&others))
        .or_else(|| choice.by_sizes(&others))
        .or_else(|| choice.by_earlier_templates(&others))
        .or_else(|| choice.by_former_sizes(&of_other_sizes))
        .or_else(|| choice.by_new_files())
}

impl Fit {
    fn of(subject: Subject<'_>, snapshot: Snapshot<'_>, source: &Source) -> Option<Self> {
        let rendered = source.rendered.clone()?;
        let files = files_of(subject, &source.resolved);
        let mismatch =
            lasting_mismatch(subject, snapshot, &files, |then| workload_mismatch(subject, then, &source.pipeline))?;
        Some(Self { pipeline: source.pipeline.clone(), rendered, mismatch })
    }

    fn with_sizes(&self, sizes: SizeFit) -> Mismatch {
        Mismatch { past: Past { name: self.pipeline.label(), sizes, ..Past::default() }, ..self.mismatch.clone() }
    }
}

impl Choice<'_> {
    fn by_hand_edits(&self, others: &[Fit]) -> Option<Doubt> {
        let live = &self.subject.live.workload;
        let own = self.chosen.mismatch.without_hand_edits(live);

        let mut ruled_out = others.iter().filter(|other| self.chosen.mismatch.rules_out(&other.mismatch));
        let rival = ruled_out.find(|other| !own.rules_out(&other.mismatch.without_hand_edits(live)))?;
        Some(Doubt::ChangedByHand { other: rival.pipeline.label() })
    }

    /// The choice prefers a source that names the namespace, whatever the facts say.
    fn by_better_fit(&self, others: &[Fit]) -> Option<Doubt> {
        let live = &self.subject.live.workload;
        let own = self.chosen.mismatch.without_hand_edits(live);

        let rival = others.iter().find(|other| {
            let mismatch = other.mismatch.without_hand_edits(live);
            mismatch.corrects(&own) && mismatch.rules_out(&own)
        })?;
        Some(Doubt::OtherFitsBetter { other: rival.pipeline.label() })
    }

    fn by_sizes(&self, others: &[Fit]) -> Option<Doubt> {
        let deployed = self.deployed.as_ref().filter(|deployed| !deployed.are_in(&self.chosen.rendered))?;
        let own = self.chosen.with_sizes(SizeFit::Never);

        let rival = others.iter().find(|other| {
            let sizes = SizeFit::Installed { contradicted: other.mismatch.contradicted().cloned().collect() };
            Rivalry::by_sizes(&own, &other.with_sizes(sizes)).is_some() && self.do_sizes_point_to(other, deployed)
        })?;
        Some(Doubt::SizesOfOtherSource { other: rival.pipeline.label() })
    }

    fn do_sizes_point_to(&self, other: &Fit, deployed: &DeployedSizes) -> bool {
        if deployed.are_in(&other.rendered) {
            return !self.is_explained_by_chosen(deployed);
        }

        // Against a past version of the rival, the chosen source needs only the resources. Many deploys set the replicas.
        let resources = deployed.without_replicas();

        // Usually a change of the chosen source waits for its deploy, and the rival's history need not be rendered.
        let awaits_deploy = resources.were_in(self.subject, self.snapshot, &self.chosen.pipeline);

        !awaits_deploy && self.had_deployed_sizes(other) && !self.is_explained_by_chosen(&resources)
    }

    fn had_deployed_sizes(&self, other: &Fit) -> bool {
        self.deployed.as_ref().is_some_and(|deployed| deployed.were_in(self.subject, self.snapshot, &other.pipeline))
    }

    fn is_explained_by_chosen(&self, deployed: &DeployedSizes) -> bool {
        self.has_chosen_had_sizes(deployed) || self.has_sizes_under_other_name(deployed)
    }

    /// The checkout counts too, because a branch may have been deployed before its merge.
    fn has_chosen_had_sizes(&self, deployed: &DeployedSizes) -> bool {
        let files = files_of(self.subject, &self.source.resolved);
        let mut versions = DeployHistory::of(self.subject).recent_versions(&files);
        versions.insert(Edits::new());

        deployed.are_in_any(self.subject, self.snapshot, &self.source.pipeline, &versions)
    }

    /// The checkout or the default branch may have moved the chosen source.
    fn has_sizes_under_other_name(&self, deployed: &DeployedSizes) -> bool {
        let branch = DeployHistory::of(self.subject).branch();
        let missing = branch.contents.keys().filter(|file| !self.snapshot.files.has(file));

        let others = self.fits_on_default_branch(missing.cloned().collect());
        others.iter().any(|other| deployed.are_in(&other.rendered) && !self.chosen.mismatch.rules_out(&other.mismatch))
    }

    fn by_earlier_templates(&self, others: &[Fit]) -> Option<Doubt> {
        let Self { subject, snapshot, ref chosen, .. } = *self;
        let templates = EarlierTemplates {
            subject,
            snapshot,
            chosen: &chosen.pipeline,
            from_outside_git: chosen.mismatch.fields(),
        };

        templates.doubt(others.iter().map(|other| &other.pipeline))
    }

    /// A commit after the deploy may have given the real source other sizes.
    fn by_former_sizes(&self, others: &[Fit]) -> Option<Doubt> {
        others.iter().find_map(|other| {
            self.by_earlier_templates(slice::from_ref(other)).filter(|_| self.had_deployed_sizes(other))
        })
    }

    fn by_new_files(&self) -> Option<Doubt> {
        let others = self.fits_on_default_branch(DeployHistory::of(self.subject).files_missing_from_checkout());
        let rival = others.into_iter().find(|other| self.fits_better(other))?;
        Some(Doubt::OnlyOnDefaultBranch { other: rival.pipeline.label() })
    }

    /// Renders the files that are closest to the chosen source, and of its kind. A patch is no source by itself.
    fn fits_on_default_branch(&self, mut files: Vec<String>) -> Vec<Fit> {
        let branch = DeployHistory::of(self.subject).branch();
        let tip = Snapshot { edits: &branch.contents, ..self.snapshot };

        let chosen = self.chosen.pipeline.label();
        let is_overlay = is_kustomization(&chosen);
        files.retain(|file| is_kustomization(file) == is_overlay);
        files.retain(|file| is_overlay || branch.contents[file].contains(&self.subject.workload.name));
        files.sort_by_cached_key(|file| Reverse(shared_names(file, &chosen)));

        files.into_iter().take(MAX_NEW_FILES).filter_map(|file| self.fit_of_file(tip, &file)).collect()
    }

    fn fit_of_file(&self, snapshot: Snapshot<'_>, file: &str) -> Option<Fit> {
        let pipeline = Pipeline::of(Build::of_file(file));
        let rendered = rendered_by(self.subject, snapshot, &pipeline)?;
        let mismatch = Mismatch::of_workload(&rendered, &self.subject.live.workload);
        Some(Fit { pipeline, rendered, mismatch })
    }

    /// An equal fit does not count, because it is usually the chosen source under a new name.
    fn fits_better(&self, other: &Fit) -> bool {
        let own = &self.chosen.mismatch;
        other.mismatch.rules_out(own) || (!own.rules_out(&other.mismatch) && self.do_sizes_favor(other, &self.chosen))
    }

    /// The live replicas do not count, because they are scaled too often.
    fn do_sizes_favor(&self, one: &Fit, other: &Fit) -> bool {
        let live = &self.subject.live.workload;
        let by_resources = has_resources(&one.rendered, live) && !has_resources(&other.rendered, live);
        let by_deployed_sizes = self
            .deployed
            .as_ref()
            .filter(|deployed| !deployed.is_from_revisions)
            .is_some_and(|deployed| deployed.are_in(&one.rendered) && !deployed.are_in(&other.rendered));

        (by_resources && !self.has_edited_resources) || by_deployed_sizes
    }
}

fn shared_names(path: &str, other: &str) -> usize {
    let names = other.split('/').collect::<BTreeSet<_>>();
    path.split('/').filter(|name| names.contains(name)).count()
}
