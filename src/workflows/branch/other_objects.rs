//! The gate's decisions on the changed objects that are none of the workloads that it has read.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::survey::Touched;
use super::{BranchReader, Survey};
use crate::cli::session::Session;
use crate::core::model::suggestion::hint;
use crate::core::model::workload::WorkloadKind;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::preflight::branch::objection::Objection;
use crate::core::review::{Action, Review, Untested};
use crate::error::{CommandError, CommandResult};
use crate::render::preflight::branch::other_kind_hints;
use crate::render::review::ChangedObject;
use crate::repository::committed::objects::{ObjectChange, RenderedObject};

/// The kinds of `workloads_in`.
const SURVEYED_KINDS: [WorkloadKind; 4] =
    [WorkloadKind::Deployment, WorkloadKind::StatefulSet, WorkloadKind::DaemonSet, WorkloadKind::Rollout];

impl Survey {
    /// Finds the changed objects that are none of the workloads that were read.
    pub(crate) async fn read_outside(&mut self, reader: &BranchReader) -> CommandResult<()> {
        for deployed in &self.deployed {
            self.outside.extend(reader.changed_objects(deployed).await?);
        }
        let others = self.other_sources.iter().map(|other| &other.source);
        let sources = self.touched.iter().map(|touched| &touched.source).chain(others);
        let mut seen = BTreeSet::new();
        let builds = sources.map(|source| &source.build_changes).filter(|changes| seen.insert(Arc::as_ptr(changes)));
        for (object, change) in builds.flat_map(|changes| &changes.objects) {
            let is_known = |(known, own): (&RenderedObject, &ObjectChange)| {
                known.kind == object.kind && known.name == object.name && own == change
            };
            let is_workload = self.touched.iter().any(|touched| object.may_be(&touched.workload));
            if !is_workload && !self.outside.iter().any(is_known) {
                self.outside.insert(object.clone(), change.clone());
            }
        }
        self.outside.retain(|object, _| {
            let is_own = |Touched { workload, source, .. }: &Touched| {
                let is_of_other_owner = object.owner.as_ref().is_some_and(|owner| source.shared_with.contains(owner));
                object.may_be(workload) && source.inputs.contains(&object.source) && !is_of_other_owner
            };
            let mut decided = self.unreadable.iter().map(|(workload, _)| workload).chain(&self.removed);
            !self.touched.iter().any(is_own) && !decided.any(|workload| object.may_be(workload))
        });
        Ok(())
    }

    /// The decisions on the objects that are none of the workloads.
    pub(super) fn other_objects(&self) -> impl Iterator<Item = (ChangedObject, Review)> {
        self.outside.iter().map(|(object, change)| {
            let RenderedObject { kind, namespace, name, source, owner } = object.clone();
            let whole = &self.whole_namespaces;
            let may_be_selected = namespace.as_ref().map_or(!whole.is_empty(), |name| whole.contains(name));
            let review = match change {
                ObjectChange::Changed { resources, .. } if may_be_selected && !is_surveyed(object) => {
                    // Another environment may have a namesake, which frees nothing here.
                    let review = match self.other_sources.iter().find(|other| other.renders(object)) {
                        Some(live) => Review::of_other_kind(resources, live.requests)
                            .map(|review| review.refused_for(live.objection.clone())),
                        None => Review::not_resizable(resources),
                    };
                    review.unwrap_or_else(Review::outside_selection)
                }
                ObjectChange::Changed { resources, .. } if self.is_unlisted(object) => {
                    Review::unlisted(resources).unwrap_or_else(Review::outside_selection)
                }
                ObjectChange::Changed { .. } | ObjectChange::Added | ObjectChange::Removed => {
                    Review::outside_selection()
                }
            };
            let new_pods = if let ObjectChange::Changed { new_pods, .. } = change { Some(*new_pods) } else { None };
            let review = review.with_new_pods(new_pods).refused_for(self.unchecked_decrease(object, change));
            (ChangedObject { kind, namespace, name, source: Some(source), owner }, review)
        })
    }

    /// A decrease that a canary could test, if kapr could tie it to its workload.
    fn unchecked_decrease(&self, object: &RenderedObject, change: &ObjectChange) -> Option<Objection> {
        let ObjectChange::Changed { resources, .. } = change else { return None };
        let cut = resources.iter().find(|change| change.is_cut())?;
        let is_undo = self.deployed.iter().any(|deployed| deployed.is_only_undone());
        if !is_surveyed(object) || !self.refuses_unchecked() || is_undo {
            return None;
        }

        if self.is_unlisted(object) {
            return Some(Objection::Unchecked(Untested::Unlisted(cut.clone()).to_string()));
        }
        // A manifest without a namespace may be another environment's.
        let workload = self.without_source.iter().find(|one| object.namespace.is_some() && object.may_be(one))?;
        let source = &object.source;
        Some(Objection::Unchecked(format!("{cut}, and kapr cannot tell whether {source} deploys {workload}")))
    }

    /// Whether the list has failed that would show if the object is selected.
    fn is_unlisted(&self, object: &RenderedObject) -> bool {
        let mut kinds = SURVEYED_KINDS.into_iter().chain([WorkloadKind::CronJob]);
        let Some(kind) = kinds.find(|kind| kind.name() == object.kind) else { return false };
        self.failed_reads.iter().any(|read| read.would_list(kind.plural(), object.namespace.as_deref()))
    }

    pub(super) fn refusals_of_other_kinds(&self) -> impl Iterator<Item = CommandError> {
        self.other_objects().filter_map(|(object, review)| {
            let Action::Refuse(objection) = self.gate.action(&review) else { return None };
            Some(refusal_of_other_object(&object.to_string(), &objection))
        })
    }

    /// Of the workloads without a known source, keeps those that a changed object may be. An owner says where its source is.
    pub(super) async fn retain_suspects(&mut self, session: &Session) -> CommandResult<()> {
        for workload in std::mem::take(&mut self.without_source) {
            if self.refuses_unchecked()
                && self.outside.keys().any(|object| object.may_be(&workload))
                && let Some(live) = self.unless_passed(&workload, session.find_workload(&workload).await)?.flatten()
                && !live.managed_by.is_some_and(ManagedBy::syncs_git)
            {
                self.without_source.push(workload);
            }
        }
        Ok(())
    }
}

/// The error for an object whose objection no canary can lift.
pub(crate) fn refusal_of_other_object(label: &str, objection: &Objection) -> CommandError {
    let error = CommandError::refused(hint![format!("{label}: "), objection.message()]);
    CommandError { hints: other_kind_hints(objection), ..error }
}

fn is_surveyed(object: &RenderedObject) -> bool {
    SURVEYED_KINDS.iter().any(|kind| kind.name() == object.kind)
}
