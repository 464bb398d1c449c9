//! Finds the changes of a branch that can reach a workload without showing in the render of its source.
//!
//! When kapr renders a workload, it takes some inputs from the cluster and leaves others out: the workload's owner, the
//! parents of that owner, their values and their revisions. A branch can change all of these. This module compares
//! those objects at the merge base and at HEAD. Where possible, it applies the change to the live owner, so that the
//! source can be rendered with the change. Otherwise the source counts as unreadable if the change may set resources.
//!
//! For example, a parent Flux Kustomization patches the workload's owner, and kapr cannot render that patch. A branch
//! that changes `LIMIT: 1Gi` to `LIMIT: 64Mi` in the patch makes the source unreadable. A branch that changes only the
//! parent's sync interval passes.

mod sets;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::{Value, json};

use super::objects::ObjectPair;
use super::{CommitFiles, SourceQuery, settings, template};
use crate::repository::deploy::health_check_timeout;
use crate::repository::discovery::application_set::is_application_set;
use crate::repository::discovery::chain::OwnerChain;
use crate::repository::discovery::owner::{application_sources, refers_to};
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::json::{self, items, string};
use crate::repository::live::{GitOpsOwner, OwnerKind};
use crate::repository::render::build::Build;

/// A workload at the merge base and at HEAD.
pub(crate) struct Comparison<'a> {
    pub base: &'a CommitFiles,
    pub head: &'a CommitFiles,
    pub query: &'a SourceQuery,
    pub changed_files: &'a BTreeSet<String>,
    pub changed_objects: &'a [ObjectPair],
}

#[derive(Default)]
pub(crate) struct LineageChanges {
    /// Why the values at HEAD are unknown.
    pub unreadable: Option<String>,
    pub owner: Option<OwnerChange>,
    /// Those of parents, of other repositories, and of owners with several revisions.
    pub revisions: Vec<RevisionChange>,
}

/// The Application or Flux Kustomization that syncs the workload, before and after the merge.
pub(crate) struct OwnerChange {
    pub before: Value,
    pub after: Value,
    pub revision: Option<RevisionChange>,
    /// The repository declares it, so that the usual render sees all of the change except for the revision.
    pub is_rendered: bool,
    pub may_set_resources: bool,
    /// The file that declares the change.
    pub source: String,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RevisionChange {
    pub from: String,
    pub to: String,
    /// It is one of this repository, and of this environment.
    pub is_own: bool,
}

/// The owners above a workload, as the merge base has them.
struct Lineage {
    pipelines: Vec<Pipeline>,
    /// The live objects, and then the declared ones.
    objects: Vec<Value>,
    /// Those that no pipeline renders.
    unrendered: Vec<Ancestor>,
    uses_release_values: bool,
}

#[derive(PartialEq)]
struct Ancestor {
    identity: GitOpsOwner,
    /// The build that declares it, if the repository shows which.
    source: Option<String>,
}

impl Comparison<'_> {
    pub(crate) fn lineage_changes(&self) -> LineageChanges {
        let lineage = self.lineage();
        let mut changes = LineageChanges::default();
        for pipeline in &lineage.pipelines {
            self.compare_rendered(pipeline, &mut changes);
        }
        for pair in self.changed_objects {
            let is_known = if is_application_set(&pair.before) {
                self.compare_set(pair, &lineage, &mut changes)
            } else if OwnerKind::of(&pair.before).is_some() {
                self.compare_unrendered(pair, &lineage, &mut changes)
            } else if pair.object.kind.ends_with("Repository") {
                self.compare_flux_source(pair, &lineage, &mut changes);
                true
            } else {
                !["ConfigMap", "Secret"].contains(&pair.object.kind.as_str()) || !self.changes_values(pair, &lineage)
            };
            if !is_known {
                let object = &pair.object;
                changes.unreadable = Some(unrendered(&format!("{} {} ({})", object.kind, object.name, object.source)));
            }
        }
        self.compare_parameter_files(&lineage, &mut changes);
        if lineage.pipelines.is_empty() {
            changes.unreadable =
                changes.unreadable.or_else(|| self.doubt_about_only_candidate().as_ref().map(ToString::to_string));
        }
        changes
    }

    fn lineage(&self) -> Lineage {
        let live = &self.query.live;
        let catalog = &self.base.catalog;
        let pipelines = OwnerChain { catalog, live }.pipelines(self.base.snapshot());
        let mut lineage =
            Lineage { pipelines, objects: live.owners.clone(), unrendered: Vec::new(), uses_release_values: false };
        for resolved in lineage.pipelines.iter().filter_map(|one| one.resolve(catalog, self.base.snapshot()).ok()) {
            lineage.uses_release_values |= matches!(&resolved.leaf, Build::Helm(helm) if helm.uses_release_values);
            lineage.objects.extend(resolved.parents.into_iter().rev().map(|stage| stage.owner));
        }
        let is_rendered = |owner: &GitOpsOwner| {
            lineage.pipelines.iter().flat_map(|one| &one.hops).any(|hop| hop.owner.matches(owner))
        };
        let mut ancestors = Vec::new();
        let declared = lineage.pipelines.iter().filter(|pipeline| !pipeline.hops.is_empty());
        let mut roots = declared.map(|pipeline| pipeline.root.label()).collect::<Vec<_>>();
        while let Some(root) = roots.pop() {
            for parent in catalog.owners.iter().filter(|owner| owner.leaf_reads(&root)) {
                let Some(hop) = parent.pipeline.hops.last() else { continue };
                let ancestor = Ancestor { identity: hop.owner.clone(), source: Some(parent.pipeline.root.label()) };
                if !is_rendered(&hop.owner) && !ancestors.contains(&ancestor) {
                    roots.extend(ancestor.source.clone());
                    ancestors.push(ancestor);
                }
            }
        }
        for identity in live.owner().into_iter().chain(live.owners.iter().filter_map(GitOpsOwner::owner_of)) {
            if !is_rendered(&identity) && !ancestors.iter().any(|known| known.identity.matches(&identity)) {
                ancestors.push(Ancestor { identity, source: None });
            }
        }
        Lineage { unrendered: ancestors, ..lineage }
    }

    /// A render ignores the revisions of its owners, and the settings of a plugin or of Jsonnet.
    fn compare_rendered(&self, pipeline: &Pipeline, changes: &mut LineageChanges) {
        let stages = |commit: &CommitFiles| pipeline.resolve(&commit.catalog, commit.snapshot()).map(|all| all.parents);
        let (Ok(before), Ok(after)) = (stages(self.base), stages(self.head)) else { return };
        for (old, new) in before.into_iter().zip(after).filter(|(old, new)| old.owner["spec"] != new.owner["spec"]) {
            let is_ignored = |setting: &settings::ChangedSetting| {
                let fields = [".plugin.", ".jsonnet.", ".fileparameters.", ".spec.sourceref.", ".valuesfrom."];
                let is_hashed_name =
                    setting.path.contains(".valuesfrom.") && has_values_among(&new.owner, &new.output.objects);
                fields.iter().any(|field| setting.path.contains(field))
                    && !setting.path.contains(".chart.")
                    && !is_hashed_name
            };
            let changed = settings::changed(&old.owner, &new.owner);
            if changed.iter().any(|one| is_ignored(one) && (one.may_set_resources() || one.selects_files())) {
                changes.unreadable = Some(unrendered(&format!("a setting of {}", pipeline.label())));
            }
            let revisions = self.revision_changes(&old.owner, &new.owner);
            if self.syncs_workload(&old.owner) {
                let change =
                    OwnerChange { is_rendered: true, ..OwnerChange::new(old.owner, new.owner, new.build.label()) };
                self.add_owner(change, revisions, changes);
            } else {
                changes.revisions.extend(revisions);
            }
        }
    }

    /// Returns whether the effect on the workload is known, or will be from `changes`.
    fn compare_unrendered(&self, pair: &ObjectPair, lineage: &Lineage, changes: &mut LineageChanges) -> bool {
        let is_it = |ancestor: &&Ancestor| {
            ancestor.identity.is(&pair.before) && ancestor.source.as_ref().is_none_or(|one| *one == pair.object.source)
        };
        let Some(ancestor) = lineage.unrendered.iter().find(is_it) else { return true };
        let live = self.query.live.object(&ancestor.identity);
        let is_namesake = live.is_some_and(|live| !template::has_same_target(&pair.before, live));
        let [before, after] = [&pair.before, &pair.after].map(|owner| self.without_foreign_patches(owner, lineage));
        if is_namesake || pair.after.is_null() {
            return true;
        }
        let [old, new] = [&before, &after].map(|owner| &owner["spec"]["postBuild"]["substitute"]);
        !self.variable_selects_source(old, new, lineage)
            && self.compare_declared(live, [&before, &after], &pair.object.source, changes)
    }

    /// Makes a declaration's change in the live owner, if that is possible. Otherwise it must plainly set no resources.
    fn compare_declared(
        &self,
        live: Option<&Value>,
        [before, after]: [&Value; 2],
        source: &str,
        changes: &mut LineageChanges,
    ) -> bool {
        if before["spec"] == after["spec"] {
            return true;
        }
        let with_change = |from: &Value, to: &Value| {
            let mut owner = live.filter(|live| self.syncs_workload(live))?.clone();
            owner["spec"] = template::apply(&owner["spec"], &from["spec"], &to["spec"])?;
            Some(owner)
        };
        let revisions = self.revision_changes(before, after);
        // The change may be deployed already.
        if let Some((old, new)) = with_change(after, before).zip(with_change(before, after)) {
            self.add_owner(OwnerChange::new(old, new, source.to_owned()), revisions, changes);
            return true;
        }
        changes.revisions.extend(revisions);
        !may_change_resources(before, after)
    }

    fn add_owner(&self, mut change: OwnerChange, revisions: Vec<RevisionChange>, changes: &mut LineageChanges) {
        let synced = |owner: &Value| self.base.catalog.source_resolver.synced_revisions(owner);
        let has_one_revision = synced(&change.before).len() <= 1 && synced(&change.after).len() <= 1;
        let live = self.query.live.owners.iter().flat_map(synced).collect::<Vec<_>>();
        for mut revision in revisions {
            let is_live = |synced: &String| [&revision.from, &revision.to].iter().any(|one| one.ends_with(synced));
            revision.is_own &= live.is_empty() || live.iter().any(is_live);
            if revision.is_own && has_one_revision {
                change.revision = Some(revision);
            } else {
                changes.revisions.push(revision);
            }
        }
        match &mut changes.owner {
            Some(known) if known.after != change.after && change.may_set_resources && !change.is_rendered => {
                changes.unreadable = Some(format!("both {} and {} may declare its owner", known.source, change.source));
            }
            Some(known) => known.revision = known.revision.take().or(change.revision),
            None => changes.owner = Some(change),
        }
    }

    /// Whether an owner is the workload's Application or Flux Kustomization, or that of its `HelmRelease`.
    fn syncs_workload(&self, object: &Value) -> bool {
        let live = &self.query.live;
        let is_direct = live.owner().is_some_and(|owner| owner.kind != OwnerKind::HelmRelease && owner.is(object));
        is_direct || live.owners.get(1).and_then(GitOpsOwner::from_object).is_some_and(|parent| parent.is(object))
    }

    fn is_own(&self, source: &Value) -> bool {
        self.base.catalog.source_resolver.is_own_source(source)
    }

    fn revision_changes(&self, before: &Value, after: &Value) -> Vec<RevisionChange> {
        let mut changes = Vec::new();
        for (old, new) in application_sources(before).iter().zip(application_sources(after)) {
            let [from, to] = [old, new].map(|source| source["targetRevision"].as_str().unwrap_or("HEAD").to_owned());
            // The version of a chart is part of its build.
            let is_chart = self.base.catalog.source_resolver.pulled_chart(new).is_some() || new["helm"].is_object();
            let is_in_build = self.syncs_workload(before) && !self.is_own(new) && is_chart;
            if (from != to || self.is_own(old) != self.is_own(new)) && !is_in_build {
                changes.push(RevisionChange { from, to, is_own: self.is_own(new) });
            }
        }
        changes
    }

    /// Flux keeps the revision in an object of its own.
    fn compare_flux_source(&self, pair: &ObjectPair, lineage: &Lineage, changes: &mut LineageChanges) {
        let revision = |source: &Value| {
            let fields = ["commit", "digest", "name", "semver", "tag", "branch"];
            fields.iter().find_map(|field| source["spec"]["ref"][field].as_str()).unwrap_or("master").to_owned()
        };
        let is_git = pair.object.kind == "GitRepository";
        let is_own = is_git && self.is_own(&json!({"repoURL": pair.after["spec"]["url"]}));
        let change = RevisionChange { from: revision(&pair.before), to: revision(&pair.after), is_own };
        if change.from == change.to || pair.after.is_null() {
            return;
        }
        for owner in &lineage.objects {
            let is_source = refers_to(&owner["spec"]["sourceRef"], &pair.before);
            if is_source && self.syncs_workload(owner) {
                let same = OwnerChange::new(owner.clone(), owner.clone(), pair.object.source.clone());
                self.add_owner(OwnerChange { is_rendered: true, ..same }, vec![change.clone()], changes);
            } else if is_source || (is_own && refers_to(&owner["spec"]["chart"]["spec"]["sourceRef"], &pair.before)) {
                changes.revisions.push(change.clone());
            }
        }
    }

    /// Whether a ConfigMap or Secret that is not rendered gives the workload other resources.
    fn changes_values(&self, pair: &ObjectPair, lineage: &Lineage) -> bool {
        let is_named_by = |pointer: &str| {
            let mut references = lineage.objects.iter().filter_map(|owner| owner.pointer(pointer)).flat_map(items);
            references.any(|reference| refers_to(reference, &pair.before) || refers_to(reference, &pair.after))
        };
        if is_named_by("/spec/valuesFrom") && (lineage.uses_release_values || lineage.pipelines.is_empty()) {
            return settings::may_set_resources(&data(&pair.before), &data(&pair.after));
        }
        if !is_named_by("/spec/postBuild/substituteFrom") {
            return false;
        }
        if self.variable_selects_source(&data(&pair.before), &data(&pair.after), lineage) {
            return true;
        }
        let footprint = self.head.footprint(self.query);
        let of_files = footprint.files.iter().flat_map(|file| self.head.documents_of(file));
        let users = of_files.chain(lineage.objects.iter().cloned()).collect();
        let mut used = settings::changed(&Value::Null, &users);
        used.retain(settings::ChangedSetting::may_set_resources);
        json::differences(&data(&pair.before), &data(&pair.after)).iter().any(|path| {
            let variable = format!("${{{}", json::last_key(path));
            used.iter().flat_map(|setting| &setting.after).any(|value| value.contains(&variable))
        })
    }

    /// Whether a changed variable of Flux is in the path, the revision or the resources of one of the workload's owners.
    fn variable_selects_source(&self, before: &Value, after: &Value, lineage: &Lineage) -> bool {
        let is_in_lineage = |object: &Value| {
            lineage.objects.iter().any(|owner| {
                GitOpsOwner::from_object(owner).is_some_and(|owner| owner.is(object))
                    || refers_to(&owner["spec"]["sourceRef"], object)
            })
        };
        json::differences(before, after).iter().any(|path| {
            let variable = format!("${{{}", json::last_key(path));
            let files = self.head.catalog.files.texts().filter(|(_, text)| text.contains(&variable));
            let users = files.flat_map(|(file, _)| self.head.documents_of(file)).filter(is_in_lineage).collect();
            let mut fields = settings::changed(&Value::Null, &users);
            fields.retain(|field| field.after.iter().any(|value| value.contains(&variable)));
            fields
                .iter()
                .any(|field| field.selects_files() || field.may_set_resources() || field.path.contains(".spec.ref."))
        })
    }

    /// An owner without the patches whose target is named, and is neither the workload nor one of its owners.
    fn without_foreign_patches(&self, owner: &Value, lineage: &Lineage) -> Value {
        let of_ancestors = lineage.unrendered.iter().map(|ancestor| ancestor.identity.name.as_str());
        let names =
            lineage.objects.iter().map(json::name).chain(of_ancestors).chain([self.query.workload.name.as_str()]);
        let may_apply = |patch: &Value| {
            let pattern = patch["target"]["name"].as_str().and_then(|pattern| Regex::new(pattern).ok());
            pattern.is_none_or(|pattern| names.clone().any(|name| pattern.is_match(name)))
        };
        let mut owner = owner.clone();
        if let Some(Value::Array(patches)) = owner.pointer_mut("/spec/patches") {
            patches.retain(may_apply);
        }
        owner
    }
}

impl OwnerChange {
    /// Flux may sync the merge with the old spec first, and then waits for the held workload.
    pub(crate) fn hold_warning(&self) -> Option<String> {
        let timeout = humantime::format_duration(health_check_timeout(&self.before)?);
        let owner = GitOpsOwner::from_object(&self.before)?;
        self.may_set_resources.then(|| {
            format!(
                "{owner} may apply its new spec only after its health check times out, in {timeout}; to keep the pods, \
                 --hold-timeout must be longer"
            )
        })
    }

    fn new(before: Value, after: Value, source: String) -> Self {
        let may_set_resources = may_change_resources(&before, &after);
        Self { before, after, revision: None, is_rendered: false, may_set_resources, source }
    }
}

fn may_change_resources(before: &Value, after: &Value) -> bool {
    let changed = settings::changed(&json!({"spec": before["spec"]}), &json!({"spec": after["spec"]}));
    changed.iter().any(|setting| setting.may_set_resources() || setting.selects_files())
}

fn unrendered(what: &str) -> String {
    format!("the branch changes {what}, which may set its resources, and which kapr cannot render")
}

/// Whether every ConfigMap in the `valuesFrom` of a `HelmRelease` is rendered with it.
fn has_values_among(release: &Value, siblings: &[Value]) -> bool {
    let mut maps = items(&release["spec"]["valuesFrom"]).iter().filter(|reference| reference["kind"] == "ConfigMap");
    maps.all(|reference| siblings.iter().any(|object| refers_to(reference, object)))
}

/// The entries of a ConfigMap or Secret, as text.
fn data(object: &Value) -> Value {
    let decode = |value: &Value| match STANDARD.decode(string(value)) {
        Ok(bytes) if object["kind"] == "Secret" => String::from_utf8_lossy(&bytes).into(),
        _ => value.clone(),
    };
    let entries = |field: &str| object[field].as_object().cloned().unwrap_or_default();
    entries("data").into_iter().map(|(key, value)| (key, decode(&value))).chain(entries("stringData")).collect()
}
