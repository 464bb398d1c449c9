//! Tries candidate locations in order and keeps the first edit that passes verification.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::forecast::EditForecast;
use super::locations::{EditLocation, Preference};
use super::order::is_unsynced;
use super::risks::Risks;
use super::target::Target;
use super::templates::is_hard_coded;
use super::verify::{EditVerdict, Verifier};
use super::write::{Write, is_chart_template};
use super::{candidates, doubts};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::standing::lowered;
use crate::manifest::inject::{InjectedChange, request_above_limit_message};
use crate::manifest::path::{Shape, dotted};
use crate::repository::committed::settings::mentions_resources;
use crate::repository::deploy::{DeployMethod, health_check};
use crate::repository::discovery::pipeline::{Pipeline, narrow};
use crate::repository::discovery::values_from::ValuesReference;
use crate::repository::doubt::Doubts;
use crate::repository::error::{PlacementError, SharedBlock};
use crate::repository::files::{Edits, Snapshot};
use crate::repository::identify::unknown::Candidate;
use crate::repository::identify::{Scope, names_namespace};
use crate::repository::ignore_rule::IgnoreRule;
use crate::repository::live::{LiveSource, OwnerKind};
use crate::repository::readers::trial::TrialEdit;
use crate::repository::readers::{co_owners, variables};
use crate::repository::render::build::Build;
use crate::repository::{Answer, CONFIG_FILE, NamedBy, PlacementOptions, SourceQuestion, Undone, json};

/// The new contents of files, and their effect.
#[derive(Clone, PartialEq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about an edit")]
pub struct Placement {
    pub files: Edits,
    /// The contents that `files` replace. New files are absent.
    pub original_files: Edits,
    /// Those of `original_files` that Helm reads.
    pub helm_inputs: Vec<String>,
    /// The files that the source was rendered from. The verification is valid only if they have no uncommitted changes.
    pub inputs: Arc<BTreeSet<String>>,
    /// What the source gives the desired containers without the edit.
    pub current: ContainerResources,
    pub changes: Vec<InjectedChange>,
    /// Why the result is not verified by rendering.
    pub(in crate::repository) doubts: Doubts,
    /// The owner's rule that keeps a changed value from being deployed.
    pub(crate) ignore_rule: Option<IgnoreRule>,
    /// The directory that was rendered without the Argo CD plugin that deploys it.
    pub path_behind_plugin: Option<String>,
    /// Names each input of the source that kapr cannot read, and an entry of `.kapr.yaml` that it cannot use.
    pub unread: Vec<String>,
    /// Set for an undo, with the candidate that it has taken for the source.
    pub(crate) undone: Option<Undone>,
    /// All or part of the chart was not rendered.
    pub is_unrendered: bool,
    /// Other environments and workloads that change too, which an increase, an undo or `--allow-shared` permits.
    pub shared_with: BTreeSet<Hint>,
    /// What follows the values in the workload itself, so that a merge replaces its pods.
    pub followers: BTreeSet<String>,
    /// Set if only the user knows whether other environments deploy the source. The edit must wait for the answer.
    pub(crate) question: Option<SourceQuestion>,
    /// It lowers a value of the workload.
    pub(in crate::repository) is_decrease: bool,
    /// The source is a manifest that does not say which namespace it is for.
    pub(crate) lacks_namespace: bool,
    /// The edited files that declare the Application, and that nothing syncs.
    pub unsynced: BTreeSet<String>,
    /// The chart has a values schema that was not checked for this edit.
    pub is_schema_unchecked: bool,
    pub deploy: DeployMethod,
    /// How long a health check may delay the deploy.
    pub health_check: Option<Duration>,
    /// The custom resource that is edited in place of the workload.
    pub custom_resource: Option<WorkloadRef>,
    /// The source that the edit was verified with.
    pub(in crate::repository) source: Option<Pipeline>,
}

#[derive(Clone)]
struct Search<'a> {
    verifier: &'a Verifier<'a>,
    desired: &'a ContainerResources,
    is_decrease: bool,
    /// The edits planned for earlier workloads, and those accepted so far for this one.
    edits: Edits,
    /// The resources with `edits` applied.
    current: ContainerResources,
    /// Those of `edits`.
    risks: Risks,
}

/// Finds the edit that gives a workload its desired resources. Writes nothing to the work tree.
pub(crate) fn place(
    scope @ Scope { subject, snapshot, source }: Scope<'_>,
    desired: &ContainerResources,
    options: &PlacementOptions,
    forecast: Option<&EditForecast>,
) -> Result<Placement, PlacementError> {
    let mut verifier = Verifier { forecast, ..Verifier::new(scope, options) };
    let leaf = narrow(subject.catalog, &source.resolved.leaf, &subject.definitions());
    let output = verifier.render(snapshot, &leaf);

    // The rendered workload, or the values of a chart that cannot be rendered.
    let object = match (&source.rendered, &leaf) {
        (None, Build::Helm(helm)) => subject.effective_values(snapshot, helm),
        (rendered, _) => rendered.clone().unwrap_or_default(),
    };
    let path_of = |name: &String| {
        Ok((name.clone(), Target::find(scope, desired, &object, name, output.incomplete_reason.as_deref())?))
    };
    verifier.targets = desired.keys().map(path_of).collect::<Result<BTreeMap<_, _>, PlacementError>>()?;
    let (current, mut changes) = (verifier.resources(&object), Vec::new());
    let doubts = doubts::about_source(scope, desired, options, &output, &current);
    doubts.check(source.basis, subject.workload, &source.pipeline.label())?;
    let desired = &without_implied_requests(subject.live, desired, &current);
    for ((name, target), original) in desired.iter().zip(current.values()) {
        if let Some(reason) = request_above_limit_message(name, original, target) {
            return Err(PlacementError::AboveLimit { origin: source.pipeline.label(), reason });
        }
        verifier.goal.insert(name.clone(), original.overlaid(target));
        let changed = target.changes_from(original);
        if !changed.is_empty() {
            let (workload, container) = (subject.workload.to_string(), name.clone());
            changes.push(InjectedChange { workload, container, before: *original, changed });
        }
    }
    let edits = snapshot.edits.clone();
    // Without a way to tell them apart, each of these Helmfile environments gets the edit.
    let twins = source.twins.iter().filter(|twin| twin.root.helmfile().is_some() && !changes.is_empty());
    let mut risks = Risks { doubts, shared_with: twins.map(Pipeline::label).collect(), ..Risks::default() };
    risks.check_operated(&verifier, &changes)?;
    let is_decrease = !lowered(desired, [&current]).is_empty();
    let mut search = Search { verifier: &verifier, desired, is_decrease, edits, current: current.clone(), risks };
    let mut containers = desired.keys().filter(|_| !options.only_reads);
    containers.try_for_each(|container| search.place_container(container))?;

    let is_unrendered = matches!(leaf, Build::Helm(_)) && output.incomplete_reason.is_some();
    Ok(Placement { is_unrendered, ..search.into_placement(&leaf, current, changes) }.with_unread_inputs(scope, desired))
}

/// The desired values that the source must spell out. A request that only the live template has would outlast a deploy,
/// or comes from a chart's defaults, so it does not follow its limit.
fn without_implied_requests(
    source: &LiveSource,
    desired: &ContainerResources,
    current: &ContainerResources,
) -> ContainerResources {
    let mut desired = desired.clone();
    for (name, values) in &mut desired {
        let live = json::container_resources(source.with_pods(), name).unwrap_or_default();
        // An operator may drop its defaults once the block has any value.
        if source.operated.is_some() && current[name].is_empty() {
            *values = live.overlaid(values);
        }
        *values = values.without_requests_implied_by(&[current[name], live]);
    }
    desired
}

impl Search<'_> {
    /// `leaf`: the build that renders the workload. `current`: what it has without the edit.
    fn into_placement(self, leaf: &Build, current: ContainerResources, changes: Vec<InjectedChange>) -> Placement {
        let scope = self.verifier.scope;
        let mut files = self.edits;
        files.retain(|file, text| scope.snapshot.edits.get(file) != Some(text));
        let original_files =
            files.keys().filter_map(|file| Some((file.clone(), scope.snapshot.text(file)?.into_owned()))).collect();
        let is_helm_input =
            |file: &&String| matches!(leaf, Build::Helm(_)) && scope.subject.catalog.inputs(leaf).files.contains(*file);
        let helm_inputs = files.keys().filter(is_helm_input).cloned().collect();
        let builds = scope.source.resolved.parents.iter().map(|stage| &stage.build).chain([leaf]);
        // Git reports the changes in a submodule as those of its directory.
        let in_git = |file: String| scope.snapshot.files.submodule_of(&file).map_or(file.clone(), str::to_owned);
        let inputs = builds.flat_map(|build| scope.subject.catalog.inputs(build).ordered.clone()).map(in_git);
        let has_saved_overlay =
            scope.source.naming.file.is_some() && scope.source.naming.named_by != Some(NamedBy::Flags);
        let declaration =
            (scope.source.naming.declaration.is_some() || has_saved_overlay).then(|| CONFIG_FILE.to_owned());
        let unsynced = files.keys().filter(|file| is_unsynced(scope, file)).cloned().collect::<BTreeSet<_>>();
        let question = if files.is_empty() { None } else { variables::question(scope) };
        Placement {
            inputs: Arc::new(
                inputs.chain(scope.subject.override_files(&scope.source.resolved)).chain(declaration).collect(),
            ),
            deploy: DeployMethod::of(scope, files.keys()),
            health_check: health_check(scope, &files.keys().cloned().collect()),
            files,
            original_files,
            helm_inputs,
            ignore_rule: IgnoreRule::of_live(
                scope.subject.live,
                &changes.iter().map(|one| (one.container.clone(), one.changed)).collect(),
            ),
            current,
            changes,
            unread: Vec::new(),
            undone: None,
            doubts: self.risks.doubts,
            path_behind_plugin: scope.subject.path_behind_plugin(leaf),
            is_unrendered: false,
            shared_with: self.risks.shared_with.into_iter().map(Hint::from).chain(self.risks.side_effects).collect(),
            followers: self.risks.followers,
            question,
            is_decrease: self.is_decrease,
            lacks_namespace: matches!(leaf, Build::Manifests(_)) && !names_namespace(scope.source),
            unsynced,
            is_schema_unchecked: false,
            custom_resource: scope.subject.live.operated.as_ref().map(|operated| operated.owner.clone()),
            source: Some(scope.source.pipeline.clone()),
        }
    }

    /// The desired values that the container does not have yet.
    fn remaining(&self, container: &str) -> Resources {
        self.desired[container].changes_from(&self.current[container])
    }

    /// Takes the first edit that changes nothing else and that nothing may overwrite, or else the one with the least reach.
    fn place_container(&mut self, container: &str) -> Result<(), PlacementError> {
        if self.remaining(container).is_empty() {
            return Ok(());
        }
        let renderer = &self.verifier.scope.subject.catalog.renderer;
        // Discard failures from before this search.
        renderer.take_transient_failure();
        let (locations, start) = (self.locations(container), self.clone());
        let probe_failure = renderer.take_transient_failure();
        let mut first = self.place_at(&locations, container, probe_failure)?;
        while self.risks.reach() > start.risks.reach() {
            let mut other = start.clone();
            let Ok(next) = other.place_at(&locations[first + 1..], container, None) else { break };
            first += next + 1;
            // A file that no merge deploys is no better than a doubted one.
            let gains_nothing = other.edits_unsynced_file(&start) && other.risks.others() == self.risks.others();
            if other.risks.reach() < self.risks.reach() && !gains_nothing {
                *self = other;
            }
        }
        Ok(())
    }

    fn edits_unsynced_file(&self, start: &Self) -> bool {
        let mut edited = self.edits.iter().filter(|(file, text)| start.edits.get(*file) != Some(text));
        edited.any(|(file, _)| is_unsynced(self.verifier.scope, file))
    }

    /// Tries the locations in order until the container has its values. Returns the index of the first that was edited.
    fn place_at(
        &mut self,
        locations: &[EditLocation],
        container: &str,
        probe_failure: Option<String>,
    ) -> Result<usize, PlacementError> {
        let (renderer, mut refusal) = (&self.verifier.scope.subject.catalog.renderer, self.no_effect(container));
        let incomplete = |search: &Self, reason| {
            let (container, origin) = (container.to_owned(), search.verifier.scope.source.pipeline.label());
            PlacementError::IncompleteSearch { container, origin, reason }
        };
        // A failed probe may have hidden the values key.
        if let Some(reason) =
            probe_failure.clone().filter(|_| locations.iter().all(|one| is_chart_template(self.verifier, &one.file)))
        {
            return Err(incomplete(self, reason));
        }
        let mut first = None;
        // Set once the file with the values has turned out to be a script's output.
        let mut needs_patch = false;
        for (index, location) in locations.iter().enumerate() {
            if needs_patch && !self.is_patch(location) {
                continue;
            }
            let before = self.remaining(container);
            let (result, failure) = (self.attempt(location, container), renderer.take_transient_failure());
            // If kustomize cannot apply a new patch of the owner, that says nothing about the existing places.
            match (result, failure.filter(|_| location.preference != Preference::Owner)) {
                (Ok(()), _) if self.remaining(container).is_empty() => return Ok(first.unwrap_or(index)),
                (Ok(()), _) if self.remaining(container) != before => first = first.or(Some(index)),
                (Err(error), _) if error.is_overwritten() => {
                    // Without an owner, the script may be what deploys the workload, and need not read a patch.
                    if !self.verifier.scope.source.is_named_by_owner {
                        return Err(error);
                    }
                    if !needs_patch {
                        refusal = error;
                    }
                    needs_patch = true;
                }
                // A hard-coded block with a side effect belongs to another container that has the same resources.
                (Err(PlacementError::SideEffect { file, .. }), _) if is_chart_template(self.verifier, &file) => {}
                (Ok(()), Some(_))
                    if matches!(refusal, PlacementError::SideEffect { .. } | PlacementError::ReplacesPods { .. }) =>
                {
                    return Err(refusal);
                }
                // This may be the right location, so a failure must not lead to the next one.
                (Ok(()), Some(reason)) => {
                    return Err(incomplete(self, reason));
                }
                (Err(error), _) if !needs_patch && error.rank() > refusal.rank() => refusal = error,
                _ => {}
            }
        }
        Err(match (refusal, probe_failure) {
            (PlacementError::NoEffect { .. }, Some(reason)) => incomplete(self, reason),
            (refusal, _) => refusal,
        })
    }

    /// Whether a location is in a kustomization or its patches, as opposed to another layer of Helm values.
    fn is_patch(&self, location: &EditLocation) -> bool {
        let resolved = &self.verifier.scope.source.resolved;
        let owner = resolved.parents.last().and_then(|stage| OwnerKind::of(&stage.owner));
        matches!(resolved.leaf, Build::Manifests(_))
            || owner == Some(OwnerKind::HelmRelease)
            || !location.setup.is_empty()
    }

    /// The refusal if no location changes the container.
    fn no_effect(&self, name: &str) -> PlacementError {
        let scope = self.verifier.scope;
        let container = name.to_owned();
        if scope.source.resolved.leaf.helmfile().is_none() && !scope.source.twins.is_empty() {
            let all = [&scope.source.pipeline].into_iter().chain(&scope.source.twins);
            let all = all.map(|one| Candidate::uncompared(one.clone(), Some(Answer::File(one.root.label()))));
            return SourceQuestion::new(scope.subject, all.collect()).into();
        }
        let sets_resources = |file: &String| {
            let text = scope.snapshot.masked_text(file).to_lowercase();
            ["cpu", "memory", "resources"].iter().any(|keyword| text.contains(keyword))
        };
        if let Some(file) = scope.subject.override_files(&scope.source.resolved).into_iter().rfind(sets_resources) {
            return PlacementError::Overridden { container, file };
        }
        let mut references =
            scope.source.resolved.parents.last().into_iter().flat_map(|stage| ValuesReference::all(&stage.owner));
        if references.any(|one| one.target_path().is_some_and(|path| mentions_resources(&dotted(&path)))) {
            return PlacementError::TargetPath { container, owner: scope.source.pipeline.label() };
        }
        let origin = match (scope.source.naming.values_paths.get(name), scope.source.naming.values_file.as_ref()) {
            (Some(path), Some(file)) => format!("{path} of {file}"),
            _ => scope.source.pipeline.label(),
        };
        let is_hard_coded = !scope.source.naming.values_paths.contains_key(name)
            && is_hard_coded(scope, &scope.source.resolved.leaf, &self.current[name]);
        PlacementError::NoEffect { container, origin, is_hard_coded }
    }

    fn locations(&self, container: &str) -> Vec<EditLocation> {
        candidates::in_order(
            self.verifier,
            Snapshot { edits: &self.edits, ..self.verifier.scope.snapshot },
            self.desired,
            container,
            &self.current[container],
            &self.remaining(container),
        )
    }

    /// Sets the remaining values at a location, and keeps those that take effect. `Ok` even if none does.
    fn attempt(&mut self, location: &EditLocation, container: &str) -> Result<(), PlacementError> {
        let remaining = self.remaining(container);
        let mut values = remaining;
        if let Shape::Quantity(key) = location.shape {
            values = Resources::default();
            values.set(key, remaining.get(key));
        }
        let mut can_write_whole_block = location.shape == Shape::Resources;
        let mut kept = BTreeMap::new();
        while !values.is_empty() {
            let write = Write { location, container, current: self.current[container], values, kept: kept.clone() };
            let edits = write.after(self.verifier, &self.edits)?;
            let Scope { subject, snapshot, .. } = self.verifier.scope;
            if let (Some(forecast), Target::Block(block)) = (self.verifier.forecast, &self.verifier.targets[container])
            {
                forecast.expect(subject, Snapshot { edits: &self.edits, ..snapshot }, &write, &edits, block);
            }

            let base = snapshot.edits;
            let edited = edits.keys().filter(|file| base.get(*file) != edits.get(*file)).map(String::as_str).collect();
            let (rendered, side_effects, followers) = match self.verifier.check(&edits, &edited) {
                EditVerdict::Clean { resources, side_effects, followers } => (resources, side_effects, followers),
                EditVerdict::Broken => return Ok(()),
                EditVerdict::Invalid => {
                    return Err(PlacementError::SchemaMismatch { origin: self.verifier.scope.source.pipeline.label() });
                }
                // Some charts drop their default or preset once any key is set, so retry with the whole block.
                EditVerdict::SideEffect { blocks, .. } if can_write_whole_block && blocks.contains(container) => {
                    (values, kept) = self.verifier.whole_block(container);
                    can_write_whole_block = false;
                    continue;
                }
                EditVerdict::SideEffect { field, sharers, .. } => {
                    let shared =
                        (!sharers.is_empty()).then(|| SharedBlock { container: container.to_owned(), sharers });
                    return Err(PlacementError::SideEffect { file: location.file.clone(), field, shared });
                }
            };
            // Retry without the values that had no effect here.
            let overridden = values.changes_from(&rendered[container]);
            if !overridden.is_empty() {
                overridden.present().for_each(|(key, _)| values.set(key, None));
                continue;
            }
            if rendered[container] != self.current[container] {
                if self.verifier.left_behind(&self.verifier.scope.source.twins, &edits).is_some() {
                    break;
                }
                self.risks = Risks { side_effects, ..self.risks_of(location, &edits, &edited, followers)? };
                (self.edits, self.current) = (edits, rendered);
            }
            break;
        }
        Ok(())
    }

    /// Checks an edit that gives the workload its values.
    fn risks_of(
        &self,
        location: &EditLocation,
        edits: &Edits,
        edited: &BTreeSet<&str>,
        followers: BTreeSet<String>,
    ) -> Result<Risks, PlacementError> {
        if let Some(other) = self.verifier.left_behind(&co_owners::pipelines(self.verifier.scope), edits) {
            let other = other.hops.iter().rfind(|hop| hop.owner.kind != OwnerKind::HelmRelease);
            let other = other.map_or_default(|hop| hop.owner.to_string());
            return Err(PlacementError::AppliedTwice { workload: self.verifier.scope.subject.workload.clone(), other });
        }

        let mut risks = self.risks.clone();
        risks.check_followers(self.verifier, location, followers)?;
        for file in location.files() {
            risks.check_generated(self.verifier, file)?;
        }
        risks.check_against_release(self.verifier, edits, &location.file)?;
        let trial = TrialEdit::new(self.verifier.scope, edits, edited);
        risks.check_other_environments(self.verifier, &trial, self.is_decrease)?;
        Ok(risks)
    }
}
