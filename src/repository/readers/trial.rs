//! Which readers of the edited files an edit changes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::co_owners::further_objects;
use super::config_maps::other_readers;
use super::helmfile::{may_use_chart, omitted, reads_in_chart, reads_in_manifests};
use super::{Reader, ReaderKind, Readers, Relation, installed};
use crate::core::model::resources::ResourceKey;
use crate::core::record::standing::Direction;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::discovery::helmfile::{self, Release};
use crate::repository::discovery::pipeline::{Pipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::edit::changes::Changes;
use crate::repository::files::{Edits, Snapshot, base_name, folder, join};
use crate::repository::identify::Scope;
use crate::repository::json;
use crate::repository::render::Output;
use crate::repository::render::build::{Build, HelmfileEnvironment};
use crate::repository::render::helm::user_values;

/// Whether an output changes. The error is why it cannot be rendered, although it reads an edited file.
pub(crate) type Differs = Result<bool, String>;

/// Another environment that an edit changes or may change.
pub(crate) struct Affected {
    pub file: String,
    pub name: String,
    pub relation: Relation,
    /// Set if it cannot be rendered, and so is only assumed to change.
    pub unrendered_reason: Option<String>,
    /// A render shows that one of its values goes down. Only known for a Helm release.
    pub is_lowered: bool,
    /// Its workloads that change, as `KIND NAME`. Only known if all readers are asked for, and it can be rendered.
    pub workloads: BTreeSet<String>,
}

/// The files before and after an edit.
pub(crate) struct TrialEdit<'a> {
    scope: Scope<'a>,
    before: Snapshot<'a>,
    after: Snapshot<'a>,
    pub edited: &'a BTreeSet<&'a str>,
    /// The releases of each helmfile environment, before and after.
    releases: RefCell<BTreeMap<HelmfileEnvironment, [Arc<[Release]>; 2]>>,
}

impl<'a> TrialEdit<'a> {
    pub(crate) fn new(scope: Scope<'a>, edits: &'a Edits, edited: &'a BTreeSet<&'a str>) -> Self {
        let before = scope.snapshot;
        Self { scope, before, after: Snapshot { edits, ..before }, edited, releases: RefCell::default() }
    }

    /// Unless it `lists_all`, it stops at the first environment that is known to change.
    pub(crate) fn affected(&self, lists_all: bool) -> Vec<Affected> {
        let mut affected = Vec::new();
        for file in self.edited {
            for mut reader in Readers::of(self.scope, file).others() {
                let differs = self.effect(&mut reader, file);
                let is_certain = differs == Ok(true) && reader.relation == Relation::Other;
                if differs != Ok(false) {
                    let workloads = (is_certain && lists_all).then(|| self.changed_workloads(&reader.kind)).flatten();
                    affected.push(Affected {
                        file: (*file).to_owned(),
                        name: reader.name,
                        relation: reader.relation,
                        is_lowered: self.lowers(&reader.kind, file),
                        unrendered_reason: differs.err(),
                        workloads: workloads.unwrap_or_default(),
                    });
                }
                if is_certain && !lists_all {
                    return affected;
                }
            }
        }

        let file = self.edited.first().copied().unwrap_or_default();
        affected.extend(other_readers(self.scope, self.after).into_iter().map(|name| Affected {
            file: file.to_owned(),
            name,
            relation: Relation::Other,
            is_lowered: false,
            unrendered_reason: None,
            workloads: BTreeSet::new(),
        }));
        affected
    }

    /// A co-owner is another environment as far as it deploys more.
    fn effect(&self, reader: &mut Reader<'_>, file: &str) -> Differs {
        match &reader.kind {
            ReaderKind::Owner(owner) if reader.relation == Relation::CoOwner => {
                reader.relation = Relation::Other;
                self.further_objects_differ(owner)
            }
            ReaderKind::Owner(owner) => self.owner_differs(owner),
            ReaderKind::Plugin(owner) => Err(owner.leaf.label()),
            ReaderKind::Undescribed => Ok(true),
            ReaderKind::Declared(helm) if !self.before.files.has(file) && helm.files.iter().any(|one| one == file) => {
                Ok(true)
            }
            ReaderKind::Declared(helm) => self.build_differs(&Build::Helm(helm.clone())),
            ReaderKind::Unowned(build) => self.build_differs(build),
            ReaderKind::Helmfile(release) => self.release_differs(release, file),
            ReaderKind::Installed(other, reading) => {
                let subject = self.scope.subject;
                let Some(builds) = installed::builds(subject, other, reading.as_ref(), self.after, file) else {
                    return Ok(false);
                };
                let release = Some(&other.release);
                let outputs = self.render_both(&builds, release);
                differ(&outputs, || {
                    subject.catalog.renderer.render_again(self.before, &builds[0], release, &outputs[0]).objects
                })
            }
        }
    }

    /// Another chart may have higher defaults, so that our increase is its decrease.
    fn lowers(&self, kind: &ReaderKind<'_>, file: &str) -> bool {
        let (builds, release) = match kind {
            ReaderKind::Installed(other, reading) => {
                (installed::builds(self.scope.subject, other, reading.as_ref(), self.after, file), Some(&other.release))
            }
            ReaderKind::Declared(helm) => (Some([helm.clone(), helm.clone()].map(Build::Helm)), None),
            _ => (None, None),
        };
        let Some([old, new]) = builds.map(|builds| self.render_both(&builds, release)) else { return false };

        let mut containers = old
            .objects
            .iter()
            .zip(&new.objects)
            .flat_map(|(old, new)| json::containers(old).zip(json::containers(new)));
        containers.any(|((_, old), (_, new))| {
            let [old, new] =
                [old, new].map(|container| json::resources(&container["resources"]).with_implied_requests());
            ResourceKey::ALL.into_iter().any(|key| Direction::of(key, old.get(key), new.get(key)) == Direction::Cut)
        })
    }

    fn render_both(&self, [old, new]: &[Build; 2], release: Option<&Value>) -> [Arc<Output>; 2] {
        let renderer = &self.scope.subject.catalog.renderer;
        [renderer.render(self.before, old, release), renderer.render(self.after, new, release)]
    }

    /// The workloads of a reader whose requests or limits change.
    fn changed_workloads(&self, kind: &ReaderKind<'_>) -> Option<BTreeSet<String>> {
        let Subject { catalog, workload, .. } = self.scope.subject;
        let pipeline = match kind {
            ReaderKind::Owner(owner) => owner.pipeline.clone(),
            ReaderKind::Unowned(build) => Pipeline::of(build.clone()),
            ReaderKind::Helmfile(release) => {
                Pipeline::of(Build::Helm(release.build(self.before, release.name(), &workload.namespace)))
            }
            _ => return None,
        };

        let [old, new] = [self.before, self.after].map(|tree| {
            let leaf = pipeline.resolve(catalog, tree).ok()?.leaf;
            Some(catalog.renderer.render(tree, &narrow(catalog, &leaf, self.edited), None))
        });
        Some(Changes::between(&old?.objects, &new?.objects, |_, _| false, Vec::new).workloads())
    }

    fn owner_differs(&self, owner: &DeclaredOwner) -> Differs {
        let ours = &self.scope.source.pipeline;
        let theirs = &owner.pipeline;
        let reads_edit = self.edited.iter().any(|file| owner.leaf_reads(file));
        // The `Verifier` has already compared the owners that our own parent stages render.
        let is_sibling = ours.root == theirs.root
            && ours.hops.starts_with(&theirs.hops[..theirs.hops.len() - 1])
            && ours.hops.len() >= theirs.hops.len();
        if is_sibling && !reads_edit {
            return Ok(false);
        }

        match [self.before, self.after].map(|tree| Ok(theirs.resolve(self.scope.subject.catalog, tree)?.leaf)) {
            [Ok(old), Ok(new)] => {
                if old == new {
                    self.build_differs(&old)
                } else {
                    Ok(true)
                }
            }
            // If a complete render has the owner on one side only, the edit adds or removes it.
            [Ok(_), Err(reason)] | [Err(reason), Ok(_)] => Option::map_or(reason, Ok(true), Err),
            [Err(Some(reason)), Err(_)] if reads_edit => Err(reason),
            [Err(_), Err(_)] => Ok(false),
        }
    }

    fn further_objects_differ(&self, owner: &DeclaredOwner) -> Differs {
        let catalog = self.scope.subject.catalog;
        if self.scope.source.resolved.builds().any(|build| *build == owner.leaf)
            || !self.edited.iter().any(|file| owner.leaf_reads(file))
        {
            return Ok(false);
        }

        let build = narrow(catalog, &owner.leaf, self.edited);
        let outputs = [self.before, self.after].map(|tree| {
            let mut output = Output::clone(&catalog.renderer.render(tree, &build, None));
            output.objects = further_objects(self.scope, tree, &output.objects);
            Arc::new(output)
        });
        differ(&outputs, || {
            let again = catalog.renderer.render_again(self.before, &build, None, &outputs[0]);
            further_objects(self.scope, self.before, &again.objects)
        })
    }

    fn release_differs(&self, release: &Release, file: &str) -> Differs {
        let Self { before, after, scope: Scope { subject, .. }, .. } = *self;
        let mut known = self.releases.borrow_mut();
        let entry = known.entry(release.environment.clone());
        let [old, new] =
            entry.or_insert_with(|| [before, after].map(|tree| helmfile::releases(tree, &release.environment)));
        let Some((old, new)) = old.get(release.index).zip(new.get(release.index)) else { return Ok(true) };

        let old_values = old.values(before);
        let new_values = new.values(after);
        if old_values.merged != new_values.merged || reads_in_manifests(subject.catalog, release, file) {
            Ok(true)
        } else if may_use_chart(before, release, file) {
            Err("a template function gives the path of its chart".to_owned())
        } else if old.may_change_with(before, new) || omitted(&old_values.layers) != omitted(&new_values.layers) {
            old_values.unknown_reason.clone().map_or(Ok(false), Err)
        } else if reads_in_chart(subject.catalog, release, file) {
            self.build_differs(&Build::Helm(old.build(before, subject.release_name(), &subject.workload.namespace)))
        } else {
            Ok(false)
        }
    }

    pub(crate) fn build_differs(&self, build: &Build) -> Differs {
        let catalog = self.scope.subject.catalog;
        let inputs = catalog.inputs(build);
        if !self.edited.iter().any(|file| inputs.files.contains(*file)) {
            return Ok(false);
        }
        if let Build::Helm(helm) = build {
            let chart = catalog.inputs(&Build::of_chart(helm.chart.clone()));
            let is_layer = |file: &&str| helm.files.iter().any(|layer| layer == file) && !chart.files.contains(*file);
            // A later layer overrides the edit.
            if self.edited.iter().filter(|file| inputs.files.contains(**file)).all(is_layer)
                && user_values(self.before, helm) == user_values(self.after, helm)
            {
                return Ok(false);
            }
        }
        let build = narrow(catalog, build, self.edited);
        self.compare(&build, [self.before, self.after]).or_else(|reason| {
            let [old, new] =
                [self.before, self.after].map(|tree| without_generators(tree, &inputs.kustomizations, self.edited));
            let Some((old, new)) = old.zip(new) else { return Err(reason) };
            self.compare(&build, [&old, &new].map(|edits| Snapshot { edits, ..self.before })).map_err(|_| reason)
        })
    }

    fn compare(&self, build: &Build, trees: [Snapshot<'_>; 2]) -> Differs {
        let renderer = &self.scope.subject.catalog.renderer;
        let outputs = trees.map(|snapshot| renderer.render(snapshot, build, None));
        differ(&outputs, || renderer.render_again(trees[0], build, None, &outputs[0]).objects)
    }
}

/// `rerender` gives the old objects once more, to tell which fields are random.
fn differ([old, new]: &[Arc<Output>; 2], rerender: impl Fn() -> Vec<Value>) -> Differs {
    match old.incomplete_reason.as_ref().or(new.incomplete_reason.as_ref()) {
        Some(reason) => Err(reason.clone()),
        None => Ok(Changes::between(&old.objects, &new.objects, |_, _| false, rerender).first().is_some()),
    }
}

/// The tree without the generators that kapr cannot run, such as a plugin that decrypts secrets. They only add objects, so
/// an edit reaches none that does not name an edited file. `None` if one does, if a chart is edited, or if there are none.
fn without_generators(tree: Snapshot<'_>, kustomizations: &BTreeSet<String>, edited: &BTreeSet<&str>) -> Option<Edits> {
    let (mut edits, mut removed) = (tree.edits.clone(), String::new());
    for file in kustomizations {
        let Value::Object(mut fields) = tree.documents(file).into_iter().next()? else { return None };
        let generators = ["generators", "secretGenerator", "helmCharts"].map(|field| fields.remove(field));
        for generator in generators.iter().flatten() {
            let configs =
                json::items(generator).iter().filter_map(|item| tree.text(&join(folder(file), item.as_str()?)?));
            removed.extend(configs.chain([generator.to_string().into()]));
            edits.insert(file.clone(), Value::Object(fields.clone()).to_string());
        }
    }
    let may_reach = edited.iter().any(|file| removed.contains(base_name(file)) || tree.files.chart_of(file).is_some());
    (!removed.is_empty() && !may_reach).then_some(edits)
}
