//! Where a container's resources are: in the rendered workload or, if the chart cannot be rendered, in its values.
//!
//! Without a render, a location counts as unambiguous in these cases:
//!
//! - Flags name it.
//! - It is the only values block, or set of flat keys, that fits the workload's name and live resources.
//! - It is in a kustomization without JSON or selector patches on the resources.
//!
//! # Why an edit is not verified
//!
//! | cause | limit |
//! |---|---|
//! | rendering is impossible or incomplete, as for a remote chart with `--offline` | kapr cannot tell whether the edit drops a preset |
//! | the owner's source is not found | |
//! | a `*.gotmpl` file has unknown actions | only its plain lines are edited |
//! | an Argo CD plugin renders the manifest or kustomization | it is edited if it has the live resources, or with `--file` |
//! | an entry of `helmCharts` cannot be rendered | only its plain manifests are edited |

use serde_json::Value;

use super::flat_keys::{self, FlatKeys};
use super::layers::{in_values, path_below_layer};
use super::probe::is_block;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::manifest::path::{Segment, Shape, dotted, segments};
use crate::repository::discovery::subject::Subject;
use crate::repository::error::PlacementError;
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath, last_key, string};
use crate::repository::prefer::prefer;
use crate::repository::render::build::Build;

#[derive(Clone)]
pub(crate) enum Target {
    /// A map of `requests` and `limits`.
    Block(JsonPath),
    /// One key for each quantity. The `live` values stand in for those that have none.
    Flat { keys: FlatKeys, live: Resources },
}

impl Target {
    /// `object`: the rendered workload, or the values of an unrenderable chart.
    pub(crate) fn find(
        scope: Scope<'_>,
        desired: &ContainerResources,
        object: &Value,
        container: &str,
        incomplete_reason: Option<&str>,
    ) -> Result<Self, PlacementError> {
        let Scope { subject, source, .. } = scope;
        let (origin, name) = (source.pipeline.label(), container.to_owned());
        if source.rendered.is_some() {
            return subject.resources_path(object, container)?.map(Self::Block).ok_or_else(|| {
                let present = json::containers(object).map(|(_, entry)| string(&entry["name"]).to_owned()).collect();
                PlacementError::ContainerNotInSource {
                    workload: subject.workload.to_string(),
                    container: name,
                    origin,
                    present,
                }
            });
        }
        let live = json::container_resources(subject.live.with_pods(), container);
        let flat = |keys| Self::Flat { keys, live: live.unwrap_or_default() };
        if let Some(values_path) = source.naming.values_paths.get(container) {
            // A `--values-path` starts at the top of the file, which may be above the values.
            let layers = in_values(scope, &[], Shape::Resources);
            let layers = layers.iter().filter(|layer| Some(layer.file.as_str()) == source.naming.named_file());
            let is_whole_layer = layers.clone().any(|layer| dotted(&layer.path) == *values_path);
            let path = layers.filter_map(|layer| path_below_layer(&layer.path, values_path)).min_by_key(Vec::len);
            let holds_block = |node: &Value| {
                node.is_null() || is_block(node) || node.as_object().is_some_and(serde_json::Map::is_empty)
            };
            let target = path.or(is_whole_layer.then(Vec::new)).and_then(|path| {
                let mut groups = flat_keys::groups(object).into_iter();
                let group = groups.find(|(parent, keys)| *parent == path || keys.values().any(|key| *key == path));
                let block = !path.is_empty() && holds_block(json::get(object, &path));
                group.map(|(_, keys)| flat(keys)).or(block.then_some(Self::Block(path)))
            });
            let origin = format!("{values_path} of {origin}");
            return target.ok_or(PlacementError::NoEffect { container: name, origin, is_hard_coded: false });
        }
        let conventional =
            segments(&if desired.len() == 1 { "resources".to_owned() } else { format!("{container}.resources") });
        let is_conventional = source.naming.names_chart() && json::get(object, &conventional).is_object();
        let mut blocks = Vec::new();
        json::walk(object, &mut Vec::new(), &mut |path, value| {
            blocks.extend(is_block(value).then(|| (path.to_vec(), Self::Block(path.to_vec()))));
        });
        let groups = || flat_keys::groups(object).into_iter().map(|(parent, keys)| (parent, flat(keys))).collect();
        let release = if let Build::Helm(helm) = &source.resolved.leaf { helm.release_name.as_str() } else { "" };
        let matching = |candidates| only_match(subject, desired, release, object, container, candidates);
        let target =
            matching(blocks).or_else(|| matching(groups())).or(is_conventional.then_some(Self::Block(conventional)));
        let reason = incomplete_reason.unwrap_or_default().to_owned();
        target.ok_or(PlacementError::UnknownKey { container: name, reason })
    }

    pub(crate) fn read(&self, object: &Value) -> Resources {
        match self {
            Self::Block(path) => json::resources(json::get(object, path)),
            Self::Flat { keys, live } => live.overlaid(&flat_keys::read(object, keys)),
        }
    }

    /// The request or limit at a path.
    pub(crate) fn key_at(&self, path: &[Segment]) -> Option<ResourceKey> {
        ResourceKey::ALL.into_iter().find(|key| match self {
            Self::Block(block) => path.strip_prefix(block.as_slice()) == Some(&json::key_path(*key)),
            Self::Flat { keys, .. } => keys.get(key).is_some_and(|own| own == path),
        })
    }

    /// The paths to write, and what each holds.
    pub(super) fn keys(&self) -> Vec<(JsonPath, Shape)> {
        match self {
            Self::Block(path) => vec![(path.clone(), Shape::Resources)],
            Self::Flat { keys, .. } => keys.iter().map(|(key, path)| (path.clone(), Shape::Quantity(*key))).collect(),
        }
    }
}

/// The one candidate whose quantities are the live or the desired ones. Its path must contain every part of the
/// workload's name that is not in the release or chart name, because other workloads may read a more general one.
fn only_match(
    subject: Subject<'_>,
    desired: &ContainerResources,
    release_name: &str,
    values: &Value,
    container: &str,
    mut candidates: Vec<(JsonPath, Target)>,
) -> Option<Target> {
    let live = json::container_resources(subject.live.with_pods(), container)?;
    let desired = &desired[container];
    let name = &subject.workload.name;
    let chart = subject.live.label("helm.sh/chart").unwrap_or_default();
    let common = format!("{release_name}-{chart}");
    let own_tokens = name.split('-').filter(|token| !common.split('-').any(|part| part == *token)).collect::<Vec<_>>();
    candidates.retain(|(path, target)| {
        let block = target.read(values);
        let agrees = block.present().all(|(key, value)| [live.get(key), desired.get(key)].contains(&Some(value)));
        // The suffix matches both `containers` and `initContainers`.
        let is_other_container = path
            .windows(2)
            .any(|pair| last_key(&pair[..1]).ends_with("ontainers") && !["", container].contains(&last_key(pair)));
        let is_specific = || own_tokens.iter().all(|token| dotted(path).to_lowercase().contains(token));
        !block.is_empty()
            && agrees
            && !is_other_container
            && is_specific()
            && !names_another(values, path, name, &own_tokens)
    });
    let has_key = |path: &JsonPath, is_match: &dyn Fn(&str) -> bool| {
        path.iter().any(|segment| matches!(segment, Segment::Key(key) if is_match(key)))
    };
    prefer(&mut candidates, |(path, _)| has_key(path, &|key| name == key || name.ends_with(&format!("-{key}"))));
    prefer(&mut candidates, |(path, _)| has_key(path, &|key| key == container));
    candidates.pop().filter(|_| candidates.is_empty()).map(|(_, target)| target)
}

/// Whether a key on the path only contains the workload's name, as `externalWebhooks` does for `shop-webhooks`. It does if
/// a word comes before that name, or if the key beside it is the name itself.
fn names_another(values: &Value, path: &[Segment], workload: &str, own_tokens: &[&str]) -> bool {
    let own = own_tokens.concat();
    (1..=path.len()).filter(|_| !own.is_empty()).any(|depth| {
        let key = letters(last_key(&path[..depth]));
        let starts_with_name = workload.split('-').any(|token| key.starts_with(token));
        let mut siblings = json::get(values, &path[..depth - 1]).as_object().into_iter().flatten();
        key != own && key.contains(&own) && (!starts_with_name || siblings.any(|(other, _)| letters(other) == own))
    })
}

fn letters(key: &str) -> String {
    key.to_lowercase().replace(['-', '_'], "")
}
