//! Requests and limits, of one container (`Resources`) or by container name (`ContainerResources`).
//!
//! An absent value is distinct from zero: no operation here adds or drops a key implicitly.

pub(super) mod implied_requests;
pub(crate) mod json_patch;
pub(crate) mod new_pods;
pub mod quantity;
pub(crate) mod shared_block;

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use self::quantity::{Bytes, Millicores};

/// CPU and memory, each of which may be absent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Amounts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Millicores>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
}

/// The resizable requests and limits of one container.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    #[serde(default, skip_serializing_if = "Amounts::is_empty")]
    pub requests: Amounts,
    #[serde(default, skip_serializing_if = "Amounts::is_empty")]
    pub limits: Amounts,
}

/// Requests and limits by container name. It can be read as that map, or one [`Setting`] at a time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ContainerResources(BTreeMap<String, Resources>);

/// The place of one value in a pod, such as `requests.cpu` of the container `app`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Slot {
    pub container: String,
    pub key: ResourceKey,
}

/// One value in its place, such as 250m for `requests.cpu` of the container `app`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Setting {
    pub slot: Slot,
    /// Millicores or bytes, depending on the slot's key.
    pub amount: u64,
}

/// One of the four resizable values, named by its path in `resources`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum ResourceKey {
    #[serde(rename = "requests.cpu")]
    RequestsCpu,
    #[serde(rename = "requests.memory")]
    RequestsMemory,
    #[serde(rename = "limits.cpu")]
    LimitsCpu,
    #[serde(rename = "limits.memory")]
    LimitsMemory,
}

impl ResourceKey {
    pub(crate) const ALL: [Self; 4] = [Self::RequestsCpu, Self::RequestsMemory, Self::LimitsCpu, Self::LimitsMemory];

    pub(crate) const REQUESTS: [Self; 2] = [Self::RequestsCpu, Self::RequestsMemory];

    /// Each request with its limit.
    pub(crate) const PAIRS: [(Self, Self); 2] =
        [(Self::RequestsCpu, Self::LimitsCpu), (Self::RequestsMemory, Self::LimitsMemory)];

    pub const fn path(self) -> &'static str {
        match self {
            Self::RequestsCpu => "requests.cpu",
            Self::RequestsMemory => "requests.memory",
            Self::LimitsCpu => "limits.cpu",
            Self::LimitsMemory => "limits.memory",
        }
    }

    /// Whether the key is an amount of CPU (otherwise memory).
    pub(crate) const fn is_cpu(self) -> bool {
        matches!(self, Self::RequestsCpu | Self::LimitsCpu)
    }

    pub(crate) const fn is_limit(self) -> bool {
        matches!(self, Self::LimitsCpu | Self::LimitsMemory)
    }

    /// The exact value, as a manifest quantity.
    pub fn exact(self, value: u64) -> String {
        if self.is_cpu() { Millicores::new(value).to_string() } else { Bytes::new(value).to_string() }
    }

    /// The value rounded for display: `194.77` for `194769m`, `194Mi` for `203699302`.
    pub fn display(self, value: u64) -> String {
        if self.is_cpu() { Millicores::new(value).rounded() } else { Bytes::new(value).rounded() }
    }

    /// Formats two values for comparison, with enough digits to tell them apart.
    pub(crate) fn display_pair(self, first: u64, second: u64) -> (String, String) {
        let texts = (self.display(first), self.display(second));
        if texts.0 != texts.1 || first == second {
            return texts;
        }

        match first.abs_diff(second) {
            _ if self.is_cpu() => (self.exact(first), self.exact(second)),
            0..1024 => (format!("{first} bytes"), format!("{second} bytes")),
            1024..0x10_0000 => (format!("{}Ki", first >> 10), format!("{}Ki", second >> 10)),
            _ => (format!("{}Mi", first >> 20), format!("{}Mi", second >> 20)),
        }
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path())
    }
}

impl Amounts {
    /// The amount of the key's resource, CPU or memory, whether the key is a request or a limit.
    pub(crate) fn get(self, key: ResourceKey) -> Option<u64> {
        if key.is_cpu() { self.cpu.map(Millicores::get) } else { self.memory.map(Bytes::get) }
    }

    /// Combines both key by key. A key that one lacks counts as 0, and a key that neither has stays absent.
    #[must_use]
    pub(crate) fn combine(self, other: Self, merge: impl Fn(u64, u64) -> u64) -> Self {
        let requests = |amounts| Resources { requests: amounts, limits: Self::default() };
        requests(self).combine(&requests(other), merge).requests
    }

    pub const fn is_empty(&self) -> bool {
        self.cpu.is_none() && self.memory.is_none()
    }
}

impl Resources {
    pub const fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.limits.is_empty()
    }

    /// The value of a key: millicores or bytes.
    pub fn get(&self, key: ResourceKey) -> Option<u64> {
        match key {
            ResourceKey::RequestsCpu => self.requests.cpu.map(Millicores::get),
            ResourceKey::RequestsMemory => self.requests.memory.map(Bytes::get),
            ResourceKey::LimitsCpu => self.limits.cpu.map(Millicores::get),
            ResourceKey::LimitsMemory => self.limits.memory.map(Bytes::get),
        }
    }

    /// Sets or clears a key: millicores or bytes.
    pub fn set(&mut self, key: ResourceKey, value: Option<u64>) {
        match key {
            ResourceKey::RequestsCpu => self.requests.cpu = value.map(Millicores::new),
            ResourceKey::RequestsMemory => self.requests.memory = value.map(Bytes::new),
            ResourceKey::LimitsCpu => self.limits.cpu = value.map(Millicores::new),
            ResourceKey::LimitsMemory => self.limits.memory = value.map(Bytes::new),
        }
    }

    /// Combines both key by key. A key that one lacks counts as 0, and a key that neither has stays absent.
    #[must_use]
    pub(crate) fn combine(&self, other: &Self, merge: impl Fn(u64, u64) -> u64) -> Self {
        let mut out = Self::default();
        for key in ResourceKey::ALL {
            let (left, right) = (self.get(key), other.get(key));
            if left.is_some() || right.is_some() {
                out.set(key, Some(merge(left.unwrap_or(0), right.unwrap_or(0))));
            }
        }
        out
    }

    /// The keys that are present, with their values.
    pub fn present(&self) -> impl Iterator<Item = (ResourceKey, u64)> + '_ {
        ResourceKey::ALL.into_iter().filter_map(|key| self.get(key).map(|value| (key, value)))
    }

    /// These values, overridden by every key that `overrides` sets.
    pub(crate) fn overlaid(&self, overrides: &Self) -> Self {
        let mut out = *self;
        for (key, value) in overrides.present() {
            out.set(key, Some(value));
        }
        out
    }

    /// The keys that differ from `current`: the content of a patch.
    pub(crate) fn changes_from(&self, current: &Self) -> Self {
        let mut out = Self::default();
        for (key, value) in self.present() {
            if current.get(key) != Some(value) {
                out.set(key, Some(value));
            }
        }
        out
    }

    /// Defaults a missing request to its limit, as the API server does (`SetDefaults_Pod`, which also runs after a
    /// resize patch; observed on 1.37).
    pub(crate) fn with_implied_requests(&self) -> Self {
        let mut out = *self;
        for (request, limit) in ResourceKey::PAIRS {
            if out.get(request).is_none() {
                out.set(request, out.get(limit));
            }
        }
        out
    }

    /// The first request that is above its limit, as the pair of keys.
    pub(crate) fn request_above_limit(&self) -> Option<(ResourceKey, ResourceKey)> {
        ResourceKey::PAIRS
            .into_iter()
            .find(|&(request, limit)| self.get(limit).is_some_and(|max| self.get(request) > Some(max)))
    }

    /// Drops limits of 0, which mean unlimited.
    #[must_use]
    pub(crate) fn without_zero_limits(mut self) -> Self {
        for key in [ResourceKey::LimitsCpu, ResourceKey::LimitsMemory] {
            self.set(key, self.get(key).filter(|limit| *limit > 0));
        }
        self
    }

    /// The keys that `before` lacks. They cannot be removed in place again: the API server returns 422 `resource limits
    /// cannot be removed`.
    pub(crate) fn added_to(&self, before: &Self) -> Vec<ResourceKey> {
        self.present().map(|(key, _)| key).filter(|key| before.get(*key).is_none()).collect()
    }
}

impl fmt::Display for Resources {
    /// `requests.cpu=250m,limits.memory=256Mi`, the form of `--set`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (key, value) in self.present() {
            write!(f, "{separator}{key}={}", key.exact(value))?;
            separator = ",";
        }
        Ok(())
    }
}

impl ContainerResources {
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Whether no container is listed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names of the containers.
    pub fn into_keys(self) -> impl Iterator<Item = String> {
        self.0.into_keys()
    }

    /// The requests and limits of each container.
    pub fn into_values(self) -> impl Iterator<Item = Resources> {
        self.0.into_values()
    }

    /// Every value, ordered by slot.
    pub fn settings(&self) -> impl Iterator<Item = Setting> {
        self.0.iter().flat_map(|(container, resources)| {
            resources
                .present()
                .map(|(key, amount)| Setting { slot: Slot { container: container.clone(), key }, amount })
        })
    }

    /// The millicores or bytes in a slot.
    pub fn amount(&self, slot: &Slot) -> Option<u64> {
        self.0.get(&slot.container)?.get(slot.key)
    }

    /// Whether the setting's slot has exactly its amount.
    pub fn has(&self, setting: &Setting) -> bool {
        self.amount(&setting.slot) == Some(setting.amount)
    }

    /// Sets one value, and adds its container if necessary.
    pub fn set(&mut self, setting: Setting) {
        self.0.entry(setting.slot.container).or_default().set(setting.slot.key, Some(setting.amount));
    }
}

impl fmt::Debug for ContainerResources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Deref for ContainerResources {
    type Target = BTreeMap<String, Resources>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for ContainerResources {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<const N: usize> From<[(String, Resources); N]> for ContainerResources {
    fn from(containers: [(String, Resources); N]) -> Self {
        Self(containers.into())
    }
}

impl FromIterator<(String, Resources)> for ContainerResources {
    fn from_iter<I: IntoIterator<Item = (String, Resources)>>(containers: I) -> Self {
        // `collect` would compile a sort for each type of iterator.
        let mut values = Self::new();
        values.extend(containers);
        values
    }
}

/// Of two settings for one slot, the later counts.
impl FromIterator<Setting> for ContainerResources {
    fn from_iter<I: IntoIterator<Item = Setting>>(settings: I) -> Self {
        let mut values = Self::new();
        for setting in settings {
            values.set(setting);
        }
        values
    }
}

/// Replaces whole containers, as a map does.
impl Extend<(String, Resources)> for ContainerResources {
    fn extend<I: IntoIterator<Item = (String, Resources)>>(&mut self, containers: I) {
        self.0.extend(containers);
    }
}

impl IntoIterator for ContainerResources {
    type Item = (String, Resources);
    type IntoIter = btree_map::IntoIter<String, Resources>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a ContainerResources {
    type Item = (&'a String, &'a Resources);
    type IntoIter = btree_map::Iter<'a, String, Resources>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<'a> IntoIterator for &'a mut ContainerResources {
    type Item = (&'a String, &'a mut Resources);
    type IntoIter = btree_map::IterMut<'a, String, Resources>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter_mut()
    }
}

/// Whether every target value is spelled out. For a pod template, see [`ContainerResources::gives_all`].
pub(crate) fn contains_values(template: &ContainerResources, target: &ContainerResources) -> bool {
    target
        .iter()
        .all(|(name, values)| template.get(name).is_some_and(|in_template| values.changes_from(in_template).is_empty()))
}

/// Flags to append to a command, each with a leading space: ` --set app=requests.cpu=250m` for each container.
pub(crate) fn format_set_flags(values: &ContainerResources) -> String {
    let format_container = |(name, resources): (&String, &Resources)| format!(" --set {name}={resources}");
    let with_values = values.iter().filter(|(_, resources)| !resources.is_empty());
    with_values.map(format_container).collect::<Vec<_>>().concat()
}

/// Describes a container of [`template_differences`] that has no values.
pub(crate) const NO_ADDED_VALUES: &str = "none of the added values";

/// Formats the values for a message: `app: requests.cpu 100m, limits.memory 128Mi; sidecar: …`.
pub(crate) fn format_values(values: &ContainerResources) -> String {
    let format_container = |(name, resources): (&String, &Resources)| {
        if resources.is_empty() {
            return format!("{name}: {NO_ADDED_VALUES}");
        }
        let resources = resources.present().map(|(key, value)| format!("{key} {}", key.display(value)));
        format!("{name}: {}", resources.collect::<Vec<_>>().join(", "))
    };
    values.iter().map(format_container).collect::<Vec<_>>().join("; ")
}

/// The entries of `values` whose container and key are also in `keys`. The amounts in `keys` are ignored.
pub(crate) fn restrict_to_keys(values: &ContainerResources, keys: &ContainerResources) -> ContainerResources {
    values.settings().filter(|setting| keys.amount(&setting.slot).is_some()).collect()
}

/// The template values that differ from the target. Keys that the template lacks are omitted, but not their container.
pub(crate) fn template_differences(target: &ContainerResources, template: &ContainerResources) -> ContainerResources {
    let mut out = ContainerResources::new();
    for (name, values) in target {
        let Some(in_template) = template.get(name) else { continue };
        let changed = in_template.lacking(values);
        for (key, _) in changed.present() {
            out.entry(name.clone()).or_default().set(key, in_template.get(key));
        }
    }
    out
}

/// Resources before and after a resize.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize)]
pub struct BeforeAfter {
    pub before: Resources,
    pub after: Resources,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_resources(text: &str) -> Resources {
        let mut out = Resources::default();
        for part in text.split(',').filter(|p| !p.is_empty()) {
            let (path, value) = part.split_once('=').unwrap();
            let key = ResourceKey::ALL.into_iter().find(|k| k.path() == path).unwrap();
            let value =
                if key.is_cpu() { Millicores::parse(value).unwrap().get() } else { Bytes::parse(value).unwrap().get() };
            out.set(key, Some(value));
        }
        out
    }

    #[test]
    fn an_overlay_changes_only_the_keys_it_sets() {
        let current = parse_resources("requests.cpu=100m,requests.memory=64Mi,limits.memory=128Mi");
        let got = current.overlaid(&parse_resources("requests.cpu=250m"));
        assert_eq!(got, parse_resources("requests.cpu=250m,requests.memory=64Mi,limits.memory=128Mi"));
    }

    #[test]
    fn a_patch_contains_only_changed_keys() {
        let want = parse_resources("requests.cpu=250m,limits.memory=128Mi");
        assert_eq!(
            want.changes_from(&parse_resources("requests.cpu=100m,limits.memory=128Mi")),
            parse_resources("requests.cpu=250m")
        );
    }

    #[test]
    fn of_two_settings_for_one_slot_the_later_counts() {
        let app = |text| ContainerResources::from([("app".to_owned(), parse_resources(text))]);
        let earlier = app("requests.cpu=100m,limits.memory=128Mi");
        let later = app("requests.cpu=250m");
        let both: ContainerResources = earlier.settings().chain(later.settings()).collect();
        assert_eq!(both, app("requests.cpu=250m,limits.memory=128Mi"));
        assert_eq!(earlier.settings().map(|setting| both.has(&setting)).collect::<Vec<_>>(), [false, true]);
    }

    #[test]
    fn added_to_lists_only_new_keys() {
        let want = parse_resources("requests.cpu=250m,limits.cpu=1");
        assert_eq!(want.added_to(&parse_resources("requests.cpu=100m")), vec![ResourceKey::LimitsCpu]);
    }

    #[test]
    fn display_uses_the_set_flag_format() {
        assert_eq!(
            parse_resources("limits.memory=1.5Gi,requests.cpu=0.25").to_string(),
            "requests.cpu=250m,limits.memory=1536Mi"
        );
    }
}
