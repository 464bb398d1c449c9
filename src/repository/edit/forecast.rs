//! Lets one render verify the edits of all workloads of a Helm release.
//!
//! The probe has shown which key sets which container, so the effect of an edit can be predicted. All edits are planned
//! against predictions, and the release is then rendered with all of them. Only if that render is exactly the predicted
//! one do the predictions for the steps towards it enter the cache. Otherwise, each edit gets a render of its own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::probe::Probe;
use crate::manifest::path::Segment;
use crate::repository::discovery::catalog::Catalog;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::select::{CandidateSource, Lookup};
use crate::repository::files::{Edits, Snapshot};
use crate::repository::json::{self, JsonPath};
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::render::helm::user_values;
use crate::repository::render::{Output, RenderKey};

/// New scalars of the Helm values, by their paths.
type NewValues = BTreeMap<JsonPath, Value>;

pub(crate) struct Forecast {
    pipeline: Pipeline,
    /// The release before the edits.
    helm: HelmBuild,
    values: Value,
    output: Arc<Output>,
    /// The hash of its chart's files.
    chart: RenderKey,
    /// The requests and limits that each values key sets.
    links: BTreeMap<JsonPath, Vec<Field>>,
    predictions: RefCell<BTreeMap<RenderKey, Prediction>>,
    /// The values that a render has confirmed.
    confirmed: NewValues,
}

struct Field {
    /// The position of the object in the render.
    object: usize,
    path: JsonPath,
}

struct Prediction {
    new_values: NewValues,
    output: Arc<Output>,
}

impl Forecast {
    /// `None` unless the source is a chart that renders completely.
    pub(crate) fn of(lookup: &Lookup<'_>, selected: &CandidateSource) -> Option<Self> {
        let Build::Helm(helm) = &selected.resolved.leaf else { return None };
        let output = lookup.render(lookup.snapshot, &selected.resolved.leaf);
        if output.incomplete_reason.is_some() {
            return None;
        }

        let mut links = BTreeMap::<_, Vec<_>>::new();
        for link in Probe::of(lookup, selected).links() {
            let is_same = |object: &Value| {
                object["kind"] == link.object["kind"]
                    && json::name(object) == json::name(link.object)
                    && json::namespace(object) == json::namespace(link.object)
            };
            let object = output.objects.iter().position(is_same)?;
            links.entry(link.values_path).or_default().push(Field { object, path: link.path });
        }

        Some(Self {
            pipeline: selected.pipeline.clone(),
            helm: helm.clone(),
            values: user_values(lookup.snapshot, helm),
            chart: chart_key(lookup.catalog, lookup.snapshot, helm),
            output,
            links,
            predictions: RefCell::default(),
            confirmed: NewValues::new(),
        })
    }

    /// `None` for another release, or if anything differs but values that the probe has followed.
    pub(crate) fn predict(
        &self,
        catalog: &Catalog,
        snapshot: Snapshot<'_>,
        build: &Build,
        release: Option<&Value>,
    ) -> Option<Arc<Output>> {
        let key = catalog.renderer.key(snapshot, build, release);
        if let Some(known) = self.predictions.borrow().get(&key) {
            return Some(known.output.clone());
        }

        let new_values = self.new_values(catalog, snapshot, build)?;
        let mut objects = self.output.objects.clone();
        for (path, value) in &new_values {
            for field in &self.links[path] {
                json::set(&mut objects[field.object], &field.path, value.clone());
            }
        }

        let output = Arc::new(Output::complete(objects));
        self.predictions.borrow_mut().insert(key, Prediction { new_values, output: output.clone() });
        Some(output)
    }

    fn new_values(&self, catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build) -> Option<NewValues> {
        let Build::Helm(helm) = build else { return None };
        let with_old_values =
            HelmBuild { values: self.helm.values.clone(), parameters: self.helm.parameters.clone(), ..helm.clone() };
        if with_old_values != self.helm || chart_key(catalog, snapshot, helm) != self.chart {
            return None;
        }

        let values = user_values(snapshot, helm);
        let changed = json::differences(&self.values, &values).into_iter();
        let new_values: NewValues = changed.map(|path| (path.clone(), json::get(&values, &path).clone())).collect();
        let is_followed = new_values.iter().all(|(path, value)| self.links.contains_key(path) && !value.is_null());
        (is_followed && !new_values.is_empty()).then_some(new_values)
    }

    /// Renders the release with all `edits`. If that is as predicted, caches the steps towards it, and returns the forecast.
    pub(crate) fn confirm(mut self, lookup: &Lookup<'_>, edits: &Edits) -> Option<Self> {
        let edited = Snapshot { edits, ..lookup.snapshot };
        let (build, all_values) = self.edited(lookup.catalog, edited)?;
        if !self.is_as_predicted(lookup, edited, &build, &all_values) {
            return None;
        }

        for (key, Prediction { new_values, output }) in self.predictions.take() {
            if new_values.iter().all(|(path, value)| all_values.get(path) == Some(value)) {
                lookup.catalog.renderer.remember(key, output);
            }
        }
        self.confirmed = all_values;
        Some(self)
    }

    /// Whether the `edits` that were made in the end are as predicted too. If a workload was left out, they are only a
    /// step, in which that workload may inherit a value from another.
    pub(crate) fn still_holds(&self, lookup: &Lookup<'_>, edits: &Edits) -> bool {
        let edited = Snapshot { edits, ..lookup.snapshot };
        // Without new values, or with others than the probe has followed, no prediction was used for the result.
        let Some((build, values)) = self.edited(lookup.catalog, edited) else { return true };
        values == self.confirmed || self.is_as_predicted(lookup, edited, &build, &values)
    }

    fn edited(&self, catalog: &Catalog, snapshot: Snapshot<'_>) -> Option<(Build, NewValues)> {
        let build = self.pipeline.resolve(catalog, snapshot).ok()?.leaf;
        let values = self.new_values(catalog, snapshot, &build)?;
        Some((build, values))
    }

    fn is_as_predicted(
        &self,
        lookup: &Lookup<'_>,
        edited: Snapshot<'_>,
        build: &Build,
        new_values: &NewValues,
    ) -> bool {
        let actual = lookup.catalog.renderer.render_uncached(edited, build, lookup.live.release.as_ref());
        if actual.incomplete_reason.is_some() || actual.objects.len() != self.output.objects.len() {
            return false;
        }
        let fields =
            || new_values.iter().flat_map(|(path, value)| self.links[path].iter().map(move |field| (field, value)));
        if !fields().all(|(field, value)| json::get(&actual.objects[field.object], &field.path) == value) {
            return false;
        }

        let is_expected =
            |object, path: &[Segment]| fields().any(|(field, _)| field.object == object && field.path == path);
        let rerender = || {
            let build = Build::Helm(self.helm.clone());
            lookup
                .catalog
                .renderer
                .render_again(lookup.snapshot, &build, lookup.live.release.as_ref(), &self.output)
                .objects
        };
        let renders = [&self.output.objects[..], &actual.objects];
        lookup.catalog.random_fields.changes(&self.pipeline.label(), renders, is_expected, rerender).first().is_none()
    }
}

fn chart_key(catalog: &Catalog, snapshot: Snapshot<'_>, helm: &HelmBuild) -> RenderKey {
    catalog.renderer.key(snapshot, &Build::of_chart(helm.chart.clone()), None)
}
