//! The checks of an edit that renders correctly for this workload: whether it will last, and what else it reaches.

use std::collections::BTreeSet;

use super::generated::{is_marked, marked_generator};
use super::locations::EditLocation;
use super::verify::Verifier;
use crate::core::model::resources::Resources;
use crate::repository::identify::Scope;
use crate::repository::identify::installed::{doubt_about_replaced_values, had_live_resources};
use crate::repository::json;
use crate::repository::readers::Relation;
use crate::repository::readers::config_maps::may_be_overridden;
use crate::repository::readers::trial::{Affected, TrialEdit};

use crate::core::model::suggestion::Hint;

use crate::repository::doubt::{Doubt, Doubts};
use crate::repository::error::PlacementError;
use crate::repository::files::{Edits, Snapshot};

/// The doubts about an edit that do not refuse it. See the fields of `Placement`.
#[derive(Clone, Default)]
pub(super) struct Risks {
    pub shared_with: BTreeSet<String>,
    /// What else changes in the workload's own environment, with all edits so far.
    pub side_effects: BTreeSet<Hint>,
    pub followers: BTreeSet<String>,
    pub doubts: Doubts,
    /// The edited files that a script may overwrite.
    pub doubted_files: BTreeSet<String>,
}

impl Risks {
    /// The number of other environments and workloads that change.
    pub(super) fn others(&self) -> usize {
        self.shared_with.len() + self.side_effects.len()
    }

    /// A sort key: the edit with the smallest reach is preferred.
    pub(super) fn reach(&self) -> [usize; 3] {
        [self.others(), self.doubted_files.len(), self.followers.len()]
    }

    pub(super) fn check_followers(
        &mut self,
        verifier: &Verifier<'_>,
        location: &EditLocation,
        followers: BTreeSet<String>,
    ) -> Result<(), PlacementError> {
        if !followers.is_empty() && !verifier.options.accepts_followers() {
            let file = location.file.clone();
            return Err(PlacementError::ReplacesPods { file, followers: Vec::from_iter(followers) });
        }
        self.followers = followers;
        Ok(())
    }

    /// `--allow-shared` accepts a file that a script appears to write, but not one that is marked as generated. If the live
    /// owner names the source, an output path with a variable is only a doubt.
    pub(super) fn check_generated(&mut self, verifier: &Verifier<'_>, file: &str) -> Result<(), PlacementError> {
        let Verifier { scope: Scope { subject, snapshot, .. }, options, .. } = *verifier;
        let outputs = subject.catalog.script_outputs();
        let literal = outputs.generator_of(file);
        let script = literal.clone().or_else(|| outputs.possible_generator_of(snapshot, file));
        let is_written = if verifier.scope.source.is_named_by_owner { literal.is_some() } else { script.is_some() };
        let tool = marked_generator(snapshot, file);
        if is_marked(snapshot, file) || is_written && !options.allow_shared {
            return Err(PlacementError::Generated { file: file.to_owned(), generator: script.or(tool) });
        }

        if let Some(script) = script {
            self.doubted_files.insert(file.to_owned());
            self.doubts.add(Doubt::MayBeOverwritten { file: file.to_owned(), script });
        }
        Ok(())
    }

    pub(super) fn check_against_release(
        &mut self,
        &Verifier { scope, options, .. }: &Verifier<'_>,
        edits: &Edits,
        file: &String,
    ) -> Result<(), PlacementError> {
        let merge_base = options.take_out.as_ref().map(|take_out| &*take_out.base_files);
        self.doubts = self.doubts.clone().with(doubt_about_replaced_values(scope, edits, file, merge_base));
        if may_be_overridden(scope, Snapshot { edits, ..scope.snapshot }) {
            let containers = json::containers(scope.subject.live.with_pods());
            let all =
                containers.map(|(_, container)| (json::string(&container["name"]).to_owned(), Resources::default()));
            let is_without_effect = had_live_resources(scope.subject, scope.source, &all.collect());
            self.doubts.add(Doubt::OptionalTargetPath { is_without_effect });
        }
        self.doubts.check(scope.source.basis, scope.subject.workload, file)
    }

    /// Refuses an edit that changes another environment, or else records that environment. One that cannot be rendered is
    /// assumed to change with its inputs.
    pub(super) fn check_other_environments(
        &mut self,
        &Verifier { scope, options, .. }: &Verifier<'_>,
        trial: &TrialEdit<'_>,
        is_decrease: bool,
    ) -> Result<(), PlacementError> {
        let mut affected = trial.affected(options.allow_shared);
        affected.sort_by_key(|other| other.unrendered_reason.is_some());
        for Affected { file, name: label, unrendered_reason, relation, is_lowered, workloads } in affected {
            let is_refused = match relation {
                Relation::Same | Relation::CoOwner | Relation::Other => !options.allow_shared,
                Relation::Observed => (is_decrease || is_lowered) && !options.may_lower_others(),
                Relation::Unused => {
                    self.doubts.add(Doubt::UnusedEnvironmentChanges { environment: label });
                    continue;
                }
                Relation::Possible if is_decrease && !options.may_lower_others() => {
                    let other = format!("{label}, if that takes its resources from there");
                    return Err(PlacementError::Shared { file, other, is_observed: false });
                }
                Relation::Possible => {
                    self.doubts.add(Doubt::MayReadFile { reader: label, file });
                    continue;
                }
            };

            let other = match &unrendered_reason {
                Some(reason) => format!("an input of {label}, which cannot be rendered: {reason}"),
                None => label.clone(),
            };
            if is_refused {
                return Err(PlacementError::Shared { file, other, is_observed: relation == Relation::Observed });
            }
            if unrendered_reason.is_some() {
                self.doubts.add(Doubt::EnvironmentNotRendered { environment: label });
            }
            // The name of an environment stands for its copy of this workload.
            let own = &scope.subject.workload;
            if workloads.iter().all(|name| *name == format!("{} {}", own.kind.name(), own.name)) {
                self.shared_with.insert(other);
            } else {
                self.shared_with.extend(workloads.iter().map(|name| format!("{name} of {other}")));
            }
        }
        Ok(())
    }
}
