//! The kustomizations on which others build. One may have been applied in place of its overlays.

use std::collections::BTreeSet;

use super::candidates::answer_for_root;
use super::fit::Fit;
use super::unknown::{Candidate, Role};
use crate::repository::committed::settings::mentions_resources;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, is_kustomization, is_manifest};
use crate::repository::render::build::Build;
use crate::repository::stages::is_sibling_stage;

/// The parts of a kustomization that can change the resources of its bases.
const PATCHING_FIELDS: [&str; 4] = ["patch", "components", "replacements", "transformers"];

/// Those that can change other fields of a workload, apart from its name and namespace.
const CHANGING_FIELDS: [&str; 8] =
    ["patch", "components", "replacements", "transformers", "images", "replicas", "labels", "common"];

/// The bases of a workload's overlays.
#[derive(Default)]
pub(super) struct Bases {
    pub distinct: Vec<Pipeline>,
    /// Each would get the same edit as its only overlay, which may change other fields.
    alike: Vec<Pipeline>,
}

impl Bases {
    /// Those that read one of the files.
    pub(super) fn of(subject: Subject<'_>, files: &BTreeSet<&str>) -> Self {
        let catalog = subject.catalog;
        let mut readers = files.iter().flat_map(|file| catalog.readers(file)).collect::<BTreeSet<_>>();
        // The pipeline of its owner is a candidate already.
        readers.retain(|reader| !catalog.owners.iter().any(|owner| owner.leaf.label() == *reader));

        let mut bases = Self::default();
        for base in readers {
            let pipeline = Pipeline::of(Build::of_file(base));
            match &catalog.roots(base)[..] {
                [only] if only == base => {}
                [only] if !is_sibling_stage(base, only) && !overrides(subject, only, base) => {
                    bases.alike.extend(has_field(subject, only, base, &CHANGING_FIELDS).then_some(pipeline));
                }
                _ => bases.distinct.push(pipeline),
            }
        }
        bases
    }

    /// If such a base fits better than every candidate, its overlay may be another environment, which the edit would change.
    pub(super) fn closer_than(
        self,
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        others: &[Candidate],
    ) -> Vec<Candidate> {
        let best = others.iter().filter_map(|other| other.fit.as_ref()).min_by_key(|fit| fit.distance());
        let Some(best) = best.filter(|best| !best.is_exact()) else { return Vec::new() };

        let compared = self.alike.into_iter().map(|base| {
            let answer = answer_for_root(subject, &base.root);
            Candidate { role: Role::Base, ..Candidate::compared(subject, snapshot, base, Some(answer)) }
        });
        compared.filter(|base| base.fit.as_ref().is_some_and(|fit| fit.distance() < best.distance())).collect()
    }
}

/// An edit of a base has no effect if the overlay with the live settings overrides it, so such a base is not offered.
/// One that is an environment itself always is, because hand edits can make a workload look like another environment's.
pub(super) fn withdraw_overridden(subject: Subject<'_>, candidates: &mut [Candidate]) {
    let fitting = candidates.iter().filter(|one| one.fit.as_ref().is_some_and(|fit| !fit.is_contradicted()));
    let fitting = fitting.map(|one| (one.pipeline.label(), one.fit.as_ref().map(Fit::distance))).collect::<Vec<_>>();

    for base in candidates.iter_mut().filter(|one| one.role == Role::Base) {
        let own_distance = base.fit.as_ref().map(Fit::distance);
        let mut better = fitting.iter().filter(|(_, distance)| *distance < own_distance);
        let label = base.pipeline.label();
        if better.any(|(overlay, _)| !is_sibling_stage(&label, overlay) && overrides(subject, overlay, &label)) {
            base.answer = None;
        }
    }
}

/// Whether an overlay builds on the base, and may set the workload's resources.
fn overrides(subject: Subject<'_>, overlay: &str, base: &str) -> bool {
    if !has_field(subject, overlay, base, &PATCHING_FIELDS) {
        return false;
    }

    let text = |file: &str| subject.catalog.files.text(file).unwrap_or_default();
    let [of_overlay, of_base] = [overlay, base].map(|file| subject.catalog.inputs(&Build::of_file(file)));
    let definitions = subject.definitions();
    let may_be_for_it = |file: &str| is_kustomization(file) || definitions.contains(file) || !is_manifest(text(file));
    of_overlay.files.difference(&of_base.files).any(|file| may_be_for_it(file) && mentions_resources(text(file)))
}

/// Whether the overlay, or a kustomization between it and the base, mentions one of the fields.
fn has_field(Subject { catalog, .. }: Subject<'_>, overlay: &str, base: &str, fields: &[&str]) -> bool {
    let of_overlay = catalog.inputs(&Build::of_file(overlay));
    let between = catalog.readers(base).filter(|reader| of_overlay.kustomizations.contains(*reader));
    between.filter_map(|reader| catalog.files.text(reader)).any(|text| fields.iter().any(|field| text.contains(field)))
}
