//! The ways to add an entry to the patches of a Flux Kustomization or an Application.
//!
//! Usually, the entry goes into the owner's manifest. If clusters share that too, or it is generated, a JSON patch of the
//! owner adds the entry. That patch is in the cluster's overlay, or is an entry of the owner's parent.

use serde_json::{Value, json};

use super::documents::{SourceDocument, input_documents};
use super::generated::is_marked;
use super::patches::{self, pointer};
use crate::manifest::kustomization;
use crate::manifest::layout::Layout;
use crate::manifest::path::{self, Segment, segments};
use crate::repository::identify::Scope;

use crate::repository::discovery::catalog::may_become;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline};
use crate::repository::files::Edits;
use crate::repository::json::{self, JsonPath, items, key, string};
use crate::repository::live::OwnerKind;
use crate::repository::render::build::{Build, Manifests};

/// A node that has been added to a file.
pub(super) struct Added {
    pub setup: Edits,
    pub file: String,
    pub path: JsonPath,
}

impl Added {
    pub(super) fn below(mut self, path: &[Segment]) -> Self {
        self.path.extend_from_slice(path);
        self
    }
}

/// The owner that one stage of a pipeline renders.
#[derive(Clone, Copy)]
pub(super) struct PatchingOwner<'a> {
    pub scope: Scope<'a>,
    pub pipeline: &'a Pipeline,
    pub resolved: &'a ResolvedPipeline,
    pub stage: usize,
}

impl<'a> PatchingOwner<'a> {
    /// Each way to give `object` a patch. The paths lead to the patch's document.
    pub(super) fn with_patch(self, object: &Value, patch: &Value) -> Vec<Added> {
        let Some(list) = self.list_path() else { return Vec::new() };
        let layout = Layout { newline: "\n", ..self.scope.subject.catalog.layout_near(&self.pipeline.root.label()) };

        let mut all = Vec::new();
        for target in self.targets(object) {
            let mut patch = patch.clone();
            if patch.is_object() {
                patch["metadata"]["name"] = target["name"].clone();
            }
            all.extend(self.with_entry(&list, &json!({"target": target, "patch": layout.block(&patch, 0) + "\n"})));
        }
        all.into_iter().map(|added| added.below(&[key("patch"), Segment::Document(0)])).collect()
    }

    fn object(self) -> &'a Value {
        &self.resolved.parents[self.stage].owner
    }

    /// What the owner deploys.
    pub(super) fn manifests(self) -> Option<&'a Manifests> {
        let Build::Manifests(manifests) = self.resolved.builds().nth(self.stage + 1)? else { return None };
        (!manifests.has_plugin).then_some(manifests)
    }

    /// The kustomization at the owner's path, to which the controller appends the patches.
    fn kustomization(self) -> Option<String> {
        let manifests = self.manifests()?;
        self.scope.snapshot.files.kustomization(&manifests.path).filter(|file| manifests.entries.contains(file))
    }

    /// Argo CD stops deploying an Application that has patches and no kustomization.
    pub(super) fn lacks_kustomization(self) -> bool {
        OwnerKind::of(self.object()) == Some(OwnerKind::Application) && self.kustomization().is_none()
    }

    /// `None` if the owner takes no patches, or if something that kapr does not render may override them.
    fn list_path(self) -> Option<JsonPath> {
        self.manifests()?;
        if self.scope.subject.chain().is_declared_elsewhere(self.pipeline) {
            return None;
        }
        if self.lacks_kustomization() || self.gets_patches_from_parent() {
            return None;
        }

        let source = self.pipeline.hops[self.stage].source_index;
        Some(segments(&match OwnerKind::of(self.object())? {
            OwnerKind::FluxKustomization => "spec.patches".to_owned(),
            OwnerKind::Application if self.object()["spec"]["sources"].is_array() => {
                format!("spec.sources[{source}].kustomize.patches")
            }
            OwnerKind::Application => "spec.source.kustomize.patches".to_owned(),
            OwnerKind::HelmRelease => return None,
        }))
    }

    /// A parent outside the pipeline may replace the whole list.
    fn gets_patches_from_parent(self) -> bool {
        let declared = self.scope.subject.catalog.deployers(&self.pipeline.root).into_iter().filter_map(|parent| {
            match &parent.leaf {
                Build::Manifests(manifests) => manifests.overlay.get("patches"),
                _ => None,
            }
        });
        let live = self.scope.subject.chain().live_parent(self.pipeline).map(|parent| &parent["spec"]["patches"]);
        self.stage == 0 && declared.chain(live).flat_map(items).any(|entry| string(&entry["patch"]).contains("patches"))
    }

    /// The controller applies a patch before the prefix and suffix of the kustomization, so the target must not have them.
    fn targets(self, object: &Value) -> Vec<Value> {
        let Scope { subject, snapshot, .. } = self.scope;
        let (Some(manifests), kind) = (self.manifests(), string(&object["kind"])) else { return Vec::new() };
        let text = self.kustomization().map_or_default(|file| snapshot.masked_text(&file));

        let own = kustomization::read(&text).unwrap_or_default();
        let of_owner = |field: &str| manifests.overlay.get(field).map(string).filter(|affix| !affix.is_empty());
        let prefix = of_owner("namePrefix").unwrap_or(&own.prefix);
        let suffix = of_owner("nameSuffix").unwrap_or(&own.suffix);

        let name = json::name(object);
        let name = name.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix)).unwrap_or(name);

        let documents = input_documents(subject.catalog, snapshot, &[&Build::Manifests(manifests.clone())], &[kind]);
        let defined = documents.iter().filter(|one| one.value["kind"] == kind).map(|one| json::name(&one.value));
        let original =
            defined.filter(|own| may_become(own, name)).max_by_key(|own| own.len()).filter(|own| *own != name);

        let mut targets =
            [name].into_iter().chain(original).map(|name| json!({"kind": kind, "name": name})).collect::<Vec<_>>();
        // Only a namesake in another namespace makes this necessary.
        targets.extend(
            json::written_namespace(object)
                .map(|namespace| json!({"kind": kind, "name": name, "namespace": namespace})),
        );
        targets
    }

    /// The paths lead to the entry.
    fn with_entry(self, list: &[Segment], entry: &Value) -> Vec<Added> {
        let Scope { subject, snapshot, .. } = self.scope;
        let stage = &self.resolved.parents[self.stage];
        // An `ApplicationSet` generates it.
        if !stage.output.objects.iter().any(|object| self.pipeline.hops[self.stage].owner.is(object)) {
            return Vec::new();
        }

        let builds = self.resolved.builds().take(self.stage + 1).collect::<Vec<_>>();
        let documents = input_documents(subject.catalog, snapshot, &builds, &[string(&stage.owner["kind"]), "/spec"]);
        let mut all =
            documents.iter().filter_map(|document| self.in_document(document, list, entry)).collect::<Vec<_>>();

        let (operation, in_operation) = self.operation_adding(list, entry);
        let in_patch = [vec![Segment::Index(0)], in_operation].concat();
        let operations = json!([operation]);
        let in_overlay = patches::new_json_patch(self.scope, &stage.build, &stage.owner, &operations);
        let parent = self.stage.checked_sub(1).map(|stage| Self { stage, ..self });
        let in_parent = parent.map_or_default(|parent| parent.with_patch(&stage.owner, &operations));
        all.extend(in_overlay.into_iter().chain(in_parent).map(|added| added.below(&in_patch)));

        all.retain(|added| added.setup.keys().all(|file| !is_marked(snapshot, file)));
        all
    }

    /// Appends to the owner's manifest, or to a patch that gives it entries already.
    fn in_document(self, document: &SourceDocument, list: &[Segment], entry: &Value) -> Option<Added> {
        let owner = self.object();
        if document.value["kind"] == owner["kind"] && may_become(json::name(&document.value), json::name(owner)) {
            // The list of a merge patch replaces that of the manifest.
            let has_whole_list =
                json::get(&document.value, list).is_array() || items(json::get(owner, list)).is_empty();
            return self.appended(document, list, entry).filter(|_| has_whole_list);
        }

        for (index, operation) in items(&document.value).iter().enumerate().filter(|_| document.may_target(owner)) {
            if let Some(depth) = (2..=list.len()).find(|depth| operation["path"] == pointer(&list[..*depth])) {
                return self.appended(
                    document,
                    &[&[Segment::Index(index), key("value")], &list[depth..]].concat(),
                    entry,
                );
            }
            if operation["path"] == pointer(list) + "/-" {
                let (operation, in_operation) = self.operation_adding(list, entry);
                return Some(self.appended(document, &[], &operation)?.below(&in_operation));
            }
        }
        None
    }

    fn appended(self, document: &SourceDocument, list: &[Segment], item: &Value) -> Option<Added> {
        let file = &document.file;
        let path = [&document.path, list].concat();
        let layout = self.scope.subject.catalog.layout_near(file);
        let text = path::append(&self.scope.snapshot.text(file)?, &path, std::slice::from_ref(item), layout).ok()?;

        let position = Segment::Index(items(json::get(&document.value, list)).len());
        Some(Added { setup: [(file.clone(), text)].into(), file: file.clone(), path }.below(&[position]))
    }

    /// The operation of a JSON patch that adds the entry, and the entry's path in it.
    fn operation_adding(self, list: &[Segment], entry: &Value) -> (Value, JsonPath) {
        let missing = (1..=list.len()).find(|depth| json::get(self.object(), &list[..*depth]).is_null());
        let target = missing.map_or_else(|| pointer(list) + "/-", |depth| pointer(&list[..depth]));
        let in_value = missing.map_or_default(|depth| [&list[depth..], &[Segment::Index(0)]].concat());

        let mut operation = json!({"op": "add", "path": target});
        let path = [vec![key("value")], in_value].concat();
        json::set(&mut operation, &path, entry.clone());
        (operation, path)
    }
}
