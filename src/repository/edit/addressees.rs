//! Which workloads the documents of a kustomization apply to.
//!
//! The workloads of a kustomization all have the same inputs, but most files are about only one of them. Work on a
//! workload that leaves out the files of its neighbors does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::documents::{SourceDocument, collect_documents, input_documents, is_literal};
use super::locations::EditLocation;
use crate::manifest::kustomization::{self, PatchSource};
use crate::manifest::path::Segment;
use crate::repository::discovery::catalog::{Catalog, may_become};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, folder, join};
use crate::repository::json;
use crate::repository::live::OwnerKind;
use crate::repository::memo::Memo;
use crate::repository::render::RenderKey;
use crate::repository::render::build::Build;

/// For each patch file, the name patterns of its targets. `None` stands for the name in its metadata.
struct PatchTargets(BTreeMap<String, Vec<Option<String>>>);

impl PatchTargets {
    fn of(catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build) -> Self {
        let mut targets = BTreeMap::<_, Vec<_>>::new();
        for file in &catalog.inputs(build).kustomizations {
            let text = snapshot.masked_text(file);
            if !text.contains("patches") {
                continue;
            }
            for entry in kustomization::read(&text).unwrap_or_default().patches {
                if let PatchSource::File(path) = entry.source {
                    let target = entry.target.map(|target| target.name.unwrap_or_default());
                    targets.entry(join(folder(file), &path).unwrap_or_default()).or_default().push(target);
                }
            }
        }
        Self(targets)
    }

    /// The names that the document applies to. An empty one may be any.
    fn patterns<'d>(&'d self, document: &'d SourceDocument) -> Vec<&'d str> {
        let own_name = &*document.name;
        match (&document.inline_target, self.0.get(&document.file)) {
            (Some(name), _) => vec![name],
            (None, Some(targets)) => targets.iter().map(|target| target.as_deref().unwrap_or(own_name)).collect(),
            (None, None) if document.is_patch => vec![""],
            (None, None) => vec![own_name],
        }
    }
}

/// Tells the documents of one workload from those of its neighbors, whose containers often have the same name.
pub(super) struct Addressees<'a> {
    rendered_name: &'a str,
    /// The longest name of a manifest that may have become the workload: `web-api`, and not `web`.
    defined_name: &'a str,
    targets: PatchTargets,
}

impl<'a> Addressees<'a> {
    pub(super) fn of(
        catalog: &Catalog,
        snapshot: Snapshot<'_>,
        build: &Build,
        documents: &'a [SourceDocument],
        workload: &'a Value,
    ) -> Self {
        let manifests = documents.iter().filter(|document| document.may_define(workload) && !document.is_patch);
        let names = manifests.map(|document| json::name(&document.value)).filter(|name| is_literal(name));
        let defined_name = names.max_by_key(|name| name.len()).unwrap_or_default();

        Self { rendered_name: json::name(workload), defined_name, targets: PatchTargets::of(catalog, snapshot, build) }
    }

    /// Whether all that applies the document names another object.
    pub(super) fn is_for_another(&self, document: &SourceDocument) -> bool {
        self.targets.patterns(document).iter().all(|name| self.names_another(name))
    }

    fn names_another(&self, name: &str) -> bool {
        is_literal(name) && !(may_become(name, self.rendered_name) && name.contains(self.defined_name))
    }
}

/// The objects of a kustomization that an edit can reach alone. No edit of resources changes that.
pub(super) struct SeparateObjects {
    /// The documents with containers that are no patches.
    manifests: Vec<SourceDocument>,
    /// Those of the objects in the render.
    positions: BTreeSet<usize>,
}

impl SeparateObjects {
    pub(super) fn of(catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build, objects: &[Value]) -> Self {
        let mut manifests = input_documents(catalog, snapshot, &[build], &["ontainers"]);
        manifests.retain(|document| !document.is_patch);

        let mut positions = BTreeSet::new();
        for kind in objects.iter().map(|object| json::string(&object["kind"])).collect::<BTreeSet<_>>() {
            let defined = manifests.iter().filter(|one| one.value["kind"] == kind).map(|one| &one.name);
            let rendered = (0..objects.len()).filter(|position| objects[*position]["kind"] == kind).collect::<Vec<_>>();
            // A base that is included twice becomes several workloads.
            if rendered.len() <= defined.collect::<BTreeSet<_>>().len() {
                positions.extend(rendered);
            }
        }

        // The target of a patch need not name a kind.
        let mut namesakes = BTreeMap::<_, usize>::new();
        for object in objects.iter().filter(|object| json::containers(object).next().is_some()) {
            *namesakes.entry(json::name(object)).or_default() += 1;
        }
        positions.retain(|position| namesakes.get(json::name(&objects[*position])).is_none_or(|count| *count == 1));
        Self { manifests, positions }
    }
}

/// One of the objects that a kustomization renders.
pub(super) struct RenderedWorkload<'a> {
    pub catalog: &'a Catalog,
    pub snapshot: Snapshot<'a>,
    pub build: &'a Build,
    pub separate: &'a SeparateObjects,
    pub object: &'a Value,
    pub position: usize,
}

impl RenderedWorkload<'_> {
    /// Whether an edit at the location can change no other object.
    pub(super) fn is_alone_at(&self, location: &EditLocation) -> bool {
        if !location.setup.is_empty() {
            return self.is_alone_in(&[]);
        }

        let in_file = self.catalog.parsed_files.documents(&location.file, &self.snapshot.masked_text(&location.file));
        let enclosing = in_file.into_iter().filter(|document| location.path.starts_with(&document.path));
        enclosing.max_by_key(|document| document.path.len()).is_some_and(|document| self.is_alone_in(&[document]))
    }

    /// Whether an edit of these documents can change no other object.
    pub(super) fn is_alone_in(&self, edited: &[SourceDocument]) -> bool {
        let Self { catalog, snapshot, build, separate, object, position } = *self;
        let addressees = Addressees::of(catalog, snapshot, build, &separate.manifests, object);
        let names_it = |document: &SourceDocument| {
            let patterns = addressees.targets.patterns(document);
            matches!(patterns[..], [name] if is_literal(name) && !addressees.names_another(name))
        };
        separate.positions.contains(&position) && edited.iter().all(names_it)
    }
}

/// The inputs of a build that apply only to objects with known names, and those names.
type NamesByFile = BTreeMap<String, Vec<String>>;

#[derive(Debug, Default)]
pub(crate) struct AddressedFiles(Memo<RenderKey, Arc<NamesByFile>>);

/// The inputs of a kustomization that cannot set the resources of one workload.
pub(super) struct NeighborFiles<'a> {
    workload: &'a str,
    names: Arc<NamesByFile>,
}

impl<'a> NeighborFiles<'a> {
    pub(super) fn of(subject: Subject<'a>, snapshot: Snapshot<'_>, build: &Build) -> Self {
        let Subject { catalog, workload, .. } = subject;
        let inputs = catalog.inputs(build);
        let is_defined = subject.definitions().iter().any(|file| inputs.files.contains(*file));
        let is_renamed = !catalog.renames_to(workload.kind.name(), &workload.name).is_empty();
        if !matches!(build, Build::Manifests(_)) || !is_defined || is_renamed {
            return Self { workload: &workload.name, names: Arc::default() };
        }

        let key = catalog.renderer.key(snapshot, build, None);
        let names = catalog.addressed_files.0.get_or_compute(key, || Arc::new(names_by_file(catalog, snapshot, build)));
        Self { workload: &workload.name, names }
    }

    pub(super) fn contains(&self, file: &str) -> bool {
        self.names.get(file).is_some_and(|names| !names.iter().any(|name| may_become(name, self.workload)))
    }
}

fn names_by_file(catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build) -> NamesByFile {
    if copies_resources(catalog, snapshot, build) || has_other_patches(catalog, snapshot, build) {
        return NamesByFile::new();
    }

    let targets = PatchTargets::of(catalog, snapshot, build);
    let mut by_file = NamesByFile::new();
    for file in &catalog.inputs(build).files {
        let is_linked = !snapshot.files.links_to(file).is_empty() || snapshot.files.link_target(file).is_some();
        if !snapshot.files.is_manifest(file) || snapshot.files.chart_of(file).is_some() || is_linked {
            continue;
        }

        let text = snapshot.masked_text(file);
        let mut documents = Vec::new();
        collect_documents(file, &[], &text, &mut documents);
        let names = documents.iter().flat_map(|document| targets.patterns(document)).collect::<Vec<_>>();
        // An owner's variables reach all that it deploys.
        let declares_owner = documents.iter().any(|document| OwnerKind::of(&document.value).is_some());
        let is_parsed = !documents.is_empty() || text.is_empty();
        if is_parsed && !declares_owner && names.iter().all(|name| is_literal(name)) {
            by_file.insert(file.clone(), names.into_iter().map(str::to_owned).collect());
        }
    }
    by_file
}

/// Whether a transformer or the owner may apply a file as a patch, with a target that `PatchTargets` does not know.
fn has_other_patches(catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build) -> bool {
    let is_of_owner = matches!(build, Build::Manifests(own) if own.overlay.get("patches").is_some_and(names_file));
    let mut kustomizations = catalog.inputs(build).kustomizations.clone().into_iter();
    is_of_owner || kustomizations.any(|file| snapshot.masked_text(&file).contains("transformers"))
}

fn names_file(patches: &Value) -> bool {
    json::items(patches).iter().any(|patch| patch["path"].is_string())
}

/// Whether a replacement or a variable may read or write resources.
pub(super) fn copies_resources(catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build) -> bool {
    catalog.inputs(build).files.iter().any(|file| {
        let text = snapshot.masked_text(file);
        // Such a path also counts in a file that does not parse, or inside a string.
        let names_resources =
            text.split_whitespace().any(|word| word.contains("ontainers") && word.contains(".resources"));
        let has_paths = text.contains("fieldPath") || text.contains("fieldpath");
        names_resources || has_paths && snapshot.cached_documents(file).iter().any(has_path_to_resources)
    })
}

fn has_path_to_resources(document: &Value) -> bool {
    let is_field_path =
        |segment: &Segment| matches!(segment, Segment::Key(key) if key.to_lowercase().starts_with("fieldpath"));
    let mut paths = json::leaves(document).into_iter().filter(|(path, _)| path.iter().any(is_field_path));
    paths.any(|(_, path)| may_hold_resources(json::string(path)))
}

/// For a path such as `spec.template.spec.containers.0.resources`, or one of its parents.
fn may_hold_resources(path: &str) -> bool {
    match path.split_once("ontainers") {
        Some((_, below)) => {
            let is_container =
                below.ends_with(']') && below.matches('[').count() == 1 || below.matches('.').count() <= 1;
            is_container || below.contains(".resources")
        }
        None => ["spec", "template", "jobTemplate"].contains(&path.rsplit('.').next().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    #[rstest]
    #[case("spec.template.spec.containers.0.resources.limits.cpu", true)]
    #[case("spec.template.spec.containers.[name=app]", true)]
    #[case("spec.template.spec.initContainers.0", true)]
    #[case("spec.template.spec.containers", true)]
    #[case("spec.template", true)]
    #[case("spec.template.spec.containers.[name=app].image", false)]
    #[case("spec.template.spec.containers.0.image", false)]
    #[case("spec.nodeName", false)]
    fn a_path_holds_resources_or_their_parent(#[case] path: &str, #[case] holds: bool) {
        assert_eq!(super::may_hold_resources(path), holds);
    }
}
