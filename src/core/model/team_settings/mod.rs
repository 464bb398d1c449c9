//! What a team says about a workload's values, in annotations of the workload, its pod template or its namespace:
//!
//! ```yaml
//! kapr.dev/ignore: "true"
//! kapr.dev/min: app=requests.cpu=500m,requests.memory=1Gi log=requests.cpu=50m
//! kapr.dev/max: requests.cpu=2,limits.memory=4Gi
//! kapr.dev/request-margin: "40"
//! kapr.dev/limit-margin: "50"
//! kapr.dev/cpu-percentile: "50"
//! kapr.dev/memory-percentile: "99"
//! ```

pub(super) mod ignored_key;
pub(crate) mod percentiles;

use std::collections::BTreeMap;
use std::fmt;

use self::ignored_key::{IgnoredKey, KeyKind, Place};
use self::percentiles::{Percentiles, parse_percentile};
use super::resources::{ContainerResources, ResourceKey, Resources, Setting};
use crate::core::base::quote::{NO_BREAK_SPACES, quote};
use crate::core::model::resources::quantity::{Bytes, Millicores};

const MIB: u64 = 1 << 20;

/// The percentage that a request adds to the usage, unless a flag or an annotation sets another.
pub(crate) const DEFAULT_REQUEST_MARGIN: u32 = 15;

const IGNORE: &str = "kapr.dev/ignore";
const MIN: &str = "kapr.dev/min";
const MAX: &str = "kapr.dev/max";
const REQUEST_MARGIN: &str = "kapr.dev/request-margin";
const LIMIT_MARGIN: &str = "kapr.dev/limit-margin";
const CPU_PERCENTILE: &str = "kapr.dev/cpu-percentile";
const MEMORY_PERCENTILE: &str = "kapr.dev/memory-percentile";
pub(super) const SETTINGS: [&str; 7] =
    [IGNORE, MIN, MAX, REQUEST_MARGIN, LIMIT_MARGIN, CPU_PERCENTILE, MEMORY_PERCENTILE];

/// The object that has an annotation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holder {
    Workload,
    PodTemplate,
    Namespace,
}

/// An annotation and its holder, for messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    name: &'static str,
    holder: Holder,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.holder {
            Holder::Workload => f.write_str(self.name),
            Holder::PodTemplate => write!(f, "{} of its pod template", self.name),
            Holder::Namespace => write!(f, "{} of its namespace", self.name),
        }
    }
}

/// The annotations as they were written, in their order of precedence.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TeamAnnotations(Vec<Entry>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Entry {
    Known { origin: Origin, text: String },
    Ignored(IgnoredKey),
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the annotation {origin} is invalid: {problem}")]
pub struct InvalidAnnotation {
    origin: Origin,
    problem: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct TeamSettings {
    pub ignored_by: Option<Origin>,
    pub min: Option<Minimums>,
    pub max: Option<Maximums>,
    pub request_margin: Option<u32>,
    pub limit_margin: Option<u32>,
    pub cpu_percentile: Option<u8>,
    pub memory_percentile: Option<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Minimums {
    pub origin: Origin,
    pub values: ContainerResources,
}

impl Minimums {
    /// Whether it was written for this workload, rather than for its whole namespace.
    pub(crate) fn is_own(&self) -> bool {
        self.origin.holder != Holder::Namespace
    }

    /// The minimums that `values` are below.
    pub(crate) fn above(&self, values: &ContainerResources) -> ContainerResources {
        let is_above = |min: &Setting| values.amount(&min.slot).is_some_and(|amount| amount < min.amount);
        self.values.settings().filter(is_above).collect()
    }

    /// Raises another tool's values to their minimums, and returns those that changed.
    pub(crate) fn raise(&self, values: &mut ContainerResources) -> ContainerResources {
        let raised = self.above(values);
        for setting in raised.settings() {
            values.set(setting);
        }
        raised
    }

    /// Raises limits to their minimums, and makes room for requests at theirs. `current` has the containers' values now.
    pub(crate) fn raise_limits(&self, values: &mut ContainerResources, current: &ContainerResources) {
        for (name, values) in values {
            let minimums = self.values.get(name).copied().unwrap_or_default();
            let current = current.get(name).copied().unwrap_or_default().without_zero_limits();
            for (request, limit) in ResourceKey::PAIRS {
                if values.get(limit).is_some() {
                    values.set(limit, values.get(limit).max(minimums.get(limit)));
                }
                let Some(min) = minimums.get(request) else { continue };
                let Some(after) = values.get(limit).or(current.get(limit)) else { continue };
                if values.get(request) != Some(min) || after > min {
                    continue;
                }
                // A request that reaches its limit could make the pod Guaranteed.
                let stays_equal = current.with_implied_requests().get(request) == current.get(limit);
                values.set(limit, Some(if stays_equal { min } else { min.saturating_add(min_gap(request)) }));
            }
        }
    }
}

/// No value is raised above these. One that is already higher may stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Maximums {
    pub origin: Origin,
    pub values: ContainerResources,
}

impl Maximums {
    /// The highest amount for a value of a container that has the `current` values.
    pub(crate) fn ceiling(maximums: &Resources, current: &Resources, key: ResourceKey) -> Option<u64> {
        Some(maximums.get(key)?.max(current.get(key).unwrap_or(0)))
    }

    /// Lowers another tool's values to their ceilings, and returns those that changed.
    pub(crate) fn cap(&self, values: &mut ContainerResources, current: &ContainerResources) -> ContainerResources {
        let before = values.clone();
        for (name, values) in &mut *values {
            let maximums = self.values.get(name).copied().unwrap_or_default();
            let current = current.get(name).copied().unwrap_or_default().with_implied_requests();
            for (request, limit) in ResourceKey::PAIRS {
                let [of_request, of_limit] =
                    [request, limit].map(|key| Self::ceiling(&maximums, &current, key).unwrap_or(u64::MAX));
                // A request stays equal to its limit or below it, which keeps the pod's quality of service class.
                let is_equal = values.get(request) == values.get(limit);
                let gap = if is_equal { 0 } else { min_gap(request) };
                // The maximum of a limit that the container does not get bounds nothing, and none forces a cut.
                let fits_request = current.get(request).map_or(0, |amount| amount.saturating_add(gap));
                let of_limit = values.get(limit).map_or(u64::MAX, |_| of_limit.max(fits_request));
                let of_request = of_request.min(of_limit.saturating_sub(gap));
                let of_limit =
                    if is_equal && current.get(request) == current.get(limit) { of_request } else { of_limit };

                values.set(request, values.get(request).map(|amount| amount.min(of_request)));
                values.set(limit, values.get(limit).map(|amount| amount.min(of_limit)));
            }
        }
        values.settings().filter(|setting| !before.has(setting)).collect()
    }

    /// A sentence for each of `values` that is raised above its maximum.
    fn violations(&self, current: &ContainerResources, values: &ContainerResources) -> Vec<String> {
        let is_exceeded = |max: &Setting| values.amount(&max.slot) > current.amount(&max.slot).max(Some(max.amount));
        let describe = |Setting { slot, amount }| {
            let amount = slot.key.display(amount);
            format!("{} of container {} is above the {amount} in {}", slot.key, slot.container, self.origin)
        };
        self.values.settings().filter(is_exceeded).map(describe).collect()
    }
}

/// The smallest difference between a request and a limit that it must not equal.
pub(crate) const fn min_gap(key: ResourceKey) -> u64 {
    if key.is_cpu() { 1 } else { MIB }
}

impl TeamAnnotations {
    /// Keeps kapr's annotations out of all those of `holder`.
    pub(crate) fn of(holder: Holder, annotations: Option<&BTreeMap<String, String>>) -> Self {
        let known = Self::read(holder, |name| annotations?.get(name).cloned());
        known.with_ignored(KeyKind::Annotation, Place::On(holder), annotations)
    }

    /// Notes the labels of `holder` that were meant as annotations.
    #[must_use]
    pub(crate) fn with_labels(self, holder: Holder, labels: Option<&BTreeMap<String, String>>) -> Self {
        self.with_ignored(KeyKind::Label, Place::On(holder), labels)
    }

    /// Notes the keys on the `jobTemplate` of a `CronJob`, where none has an effect.
    #[must_use]
    pub(crate) fn with_job_template(self, template: &serde_json::Value) -> Self {
        self.with_ignored(KeyKind::Annotation, Place::JobTemplate, metadata_map(template, "annotations").as_ref())
            .with_ignored(KeyKind::Label, Place::JobTemplate, metadata_map(template, "labels").as_ref())
    }

    fn with_ignored(mut self, kind: KeyKind, place: Place, map: Option<&BTreeMap<String, String>>) -> Self {
        let keys = map.into_iter().flat_map(BTreeMap::keys);
        self.0.extend(keys.filter_map(|key| IgnoredKey::of(key, kind, place)).map(Entry::Ignored));
        self
    }

    /// `lookup` returns the text of an annotation of `holder`.
    fn read(holder: Holder, lookup: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name| Some(Entry::Known { origin: Origin { name, holder }, text: lookup(name)? });
        Self(SETTINGS.into_iter().filter_map(read).collect())
    }

    /// Like [`Self::of`], for a pod or a pod template as JSON.
    pub(crate) fn of_pod(pod: &serde_json::Value) -> Self {
        Self::of(Holder::PodTemplate, metadata_map(pod, "annotations").as_ref())
            .with_labels(Holder::PodTemplate, metadata_map(pod, "labels").as_ref())
    }

    /// Adds annotations of lower precedence.
    #[must_use]
    pub(crate) fn or(mut self, fallback: &Self) -> Self {
        self.0.extend(fallback.0.iter().cloned());
        self
    }

    /// `template` has the workload's containers, also the injected ones.
    pub(crate) fn parse(&self, template: &ContainerResources) -> Result<TeamSettings, InvalidAnnotation> {
        let margin = |_, text: &str| parse_percent(text).map_err(str::to_owned);
        Ok(TeamSettings {
            ignored_by: self.ignored_by()?,
            min: self.minimums(template)?,
            max: self.parse_one(MAX, |origin, text| parse_maximums(origin, text, template))?,
            request_margin: self.parse_one(REQUEST_MARGIN, margin)?,
            limit_margin: self.parse_one(LIMIT_MARGIN, margin)?,
            cpu_percentile: self.percentile(CPU_PERCENTILE)?,
            memory_percentile: self.percentile(MEMORY_PERCENTILE)?,
        })
    }

    pub(crate) fn ignored_by(&self) -> Result<Option<Origin>, InvalidAnnotation> {
        let parse = |origin, text: &str| match text {
            "true" => Ok(Some(origin)),
            "false" => Ok(None),
            _ => Err(r#"expected "true" or "false""#.to_owned()),
        };
        Ok(self.parse_one(IGNORE, parse)?.flatten())
    }

    /// Whether the text of `kapr.dev/min`, valid or not, names the resource of this key.
    pub(crate) fn minimum_mentions(&self, key: ResourceKey) -> bool {
        let resource = if key.is_cpu() { "cpu" } else { "memory" };
        let text = self.parse_one(MIN, |_, text| Ok(text.to_ascii_lowercase()));
        text.is_ok_and(|text| text.is_some_and(|text| text.contains(resource)))
    }

    pub(crate) fn without_ignore(&self) -> Self {
        let is_ignore = |entry: &&Entry| matches!(entry, Entry::Known { origin, .. } if origin.name == IGNORE);
        Self(self.0.iter().filter(|entry| !is_ignore(entry)).cloned().collect())
    }

    /// An annotation that is missing or invalid leaves that of `fallback`.
    pub(crate) fn percentiles(&self, fallback: Percentiles) -> Percentiles {
        Percentiles {
            cpu: self.percentile(CPU_PERCENTILE).unwrap_or_default().unwrap_or(fallback.cpu),
            memory: self.percentile(MEMORY_PERCENTILE).unwrap_or_default().unwrap_or(fallback.memory),
        }
    }

    fn percentile(&self, name: &str) -> Result<Option<u8>, InvalidAnnotation> {
        self.parse_one(name, |_, text| parse_percentile(text).map_err(str::to_owned))
    }

    fn parse_one<T>(
        &self,
        name: &str,
        parse: impl Fn(Origin, &str) -> Result<T, String>,
    ) -> Result<Option<T>, InvalidAnnotation> {
        let first = self.0.iter().find(|entry| matches!(entry, Entry::Known { origin, .. } if origin.name == name));
        let Some(Entry::Known { origin, text }) = first else { return Ok(None) };
        let text = text.trim();
        parse(*origin, text).map(Some).map_err(|mut problem| {
            if text.contains(NO_BREAK_SPACES) {
                problem = format!("{problem}; the value is {}", quote(text));
            }
            InvalidAnnotation { origin: *origin, problem }
        })
    }

    /// A sentence for each key that is unknown or misplaced.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let describe = |entry: &Entry| match entry {
            Entry::Known { .. } => None,
            Entry::Ignored(key) => Some(key.to_string()),
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// A sentence for each annotation that these values disregard. The hazards say which of them stop a run.
    pub(crate) fn disregarded_by(&self, template: &ContainerResources, values: &ContainerResources) -> Vec<String> {
        let settings = match self.parse(template) {
            Ok(settings) => settings,
            Err(invalid) => return vec![invalid.to_string()],
        };
        let mut warnings = Vec::new();
        if let Some(origin) = settings.ignored_by {
            warnings.push(format!("{origin} excludes the workload from recommendations, but explicit values apply"));
        }
        warnings.extend(self.pin_violations(template, values));
        warnings.extend(settings.max.iter().flat_map(|max| max.violations(template, values)));
        warnings
    }

    /// A sentence for each of `values` that is below its minimum. A minimum that is invalid counts as violated.
    pub(crate) fn pin_violations(&self, template: &ContainerResources, values: &ContainerResources) -> Vec<String> {
        let min = match self.minimums(template) {
            Ok(Some(min)) => min,
            Ok(None) => return Vec::new(),
            Err(invalid) => return vec![invalid.to_string()],
        };
        let describe = |Setting { slot, amount }| {
            let amount = slot.key.display(amount);
            format!("{} of container {} is below the {amount} in {}", slot.key, slot.container, min.origin)
        };
        min.above(values).settings().map(describe).collect()
    }

    pub(crate) fn minimums(&self, template: &ContainerResources) -> Result<Option<Minimums>, InvalidAnnotation> {
        self.parse_one(MIN, |origin, text| Ok(Minimums { origin, values: parse_values(origin, text, template)? }))
    }
}

fn metadata_map(object: &serde_json::Value, field: &str) -> Option<BTreeMap<String, String>> {
    serde_json::from_value(object["metadata"][field].clone()).ok()
}

pub(crate) fn parse_percent(text: &str) -> Result<u32, &'static str> {
    let percent = text.strip_suffix('%').unwrap_or(text).parse().ok();
    percent.filter(|percent| *percent <= 1000).ok_or("expected a whole percentage from 0 to 1000, such as 15%")
}

fn parse_maximums(origin: Origin, text: &str, template: &ContainerResources) -> Result<Maximums, String> {
    let values = parse_values(origin, text, template)?;
    if let Some(zero) = values.settings().find(|setting| setting.amount == 0) {
        return Err(format!("{} must be above 0", zero.slot.key));
    }
    Ok(Maximums { origin, values })
}

/// Parses entries like those of `--set`, separated by spaces or semicolons. A named container overrides the entry for all.
fn parse_values(origin: Origin, text: &str, template: &ContainerResources) -> Result<ContainerResources, String> {
    let mut for_all = Resources::default();
    let mut named = ContainerResources::new();
    // A space after a comma does not start an entry.
    let text = text.split(',').map(str::trim).collect::<Vec<_>>().join(",");
    let entries = text.split(|letter: char| letter == ';' || letter.is_whitespace()).filter(|entry| !entry.is_empty());
    for entry in entries {
        // In `cpu=1,memory=1Gi`, `cpu` is a wrong key rather than a container.
        let has_prefix = entry.split(',').next().is_some_and(|first| first.matches('=').count() > 1);
        // A container's name has no dot, and a key has one.
        match entry.split_once('=') {
            Some((name, assignments)) if !name.contains('.') && has_prefix => {
                // A namespace's annotation may name the containers of other workloads.
                if !template.contains_key(name) && origin.holder != Holder::Namespace {
                    return Err(format!("the workload has no container {}", quote(name)));
                }
                assign(named.entry(name.to_owned()).or_default(), assignments)?;
            }
            _ => assign(&mut for_all, entry)?,
        }
    }
    let of_container = |name: &String| for_all.overlaid(&named.get(name).copied().unwrap_or_default());
    Ok(template.keys().map(|name| (name.clone(), of_container(name))).collect())
}

/// What to write instead of an unknown key.
fn right_form(path: &str) -> &'static str {
    match path {
        "cpu" => "write requests.cpu or limits.cpu, as in requests.cpu=500m",
        "memory" => "write requests.memory or limits.memory, as in requests.memory=1Gi",
        _ => "write it like app=requests.cpu=500m,requests.memory=1Gi",
    }
}

fn assign(values: &mut Resources, assignments: &str) -> Result<(), String> {
    for assignment in assignments.split(',') {
        let (path, quantity) = assignment.split_once('=').unwrap_or((assignment, ""));
        let Some(key) = ResourceKey::ALL.into_iter().find(|key| key.path() == path) else {
            return Err(format!("unknown key {}: {}", quote(path), right_form(path)));
        };
        if values.get(key).is_some() {
            return Err(format!("{key} is duplicated"));
        }
        let amount = if key.is_cpu() {
            Millicores::parse(quantity).map(Millicores::get)
        } else {
            Bytes::parse(quantity).map(Bytes::get)
        };
        let amount = amount.map_err(|error| format!("{key}: {error}"))?;
        if !key.is_cpu() && (1..MIB).contains(&amount) {
            return Err(format!("{key} {} is less than 1Mi: write its unit, such as 512Mi", quote(quantity)));
        }
        values.set(key, Some(amount));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
