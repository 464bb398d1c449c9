//! Lets one render verify the edits of all workloads of a Helm release or a kustomization.
//!
//! For a chart, the probe has shown which key sets which container. In a kustomization, the first location that is
//! tried nearly always sets its container, and a removal brings back the amount of the merge base. So the effect of an edit can be predicted. All edits are planned against
//! predictions, and the source is then rendered with all of them. Only if that render is exactly the predicted one do
//! the predictions for the steps towards it enter the cache. Otherwise, each edit gets a render of its own.
//!
//! One build verifies the edits of a kustomization only for edits that cannot reach another workload, because two wrong
//! edits could cancel out. So a shared patch, a replacement of resources, and a base that is remote or included twice
//! each take a build per workload.
//!
//! The commits before the last one of a release are not rendered one by one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::addressees::{RenderedWorkload, SeparateObjects, copies_resources};
use super::probe::Probe;
use super::removal::Removal;
use super::write::Write;
use crate::core::model::resources::ContainerResources;
use crate::manifest::path::Segment;
use crate::repository::discovery::catalog::Catalog;
use crate::repository::discovery::pipeline::{Pipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath};
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::render::helm::user_values;
use crate::repository::render::variants::{Effect, Field, Variants};
use crate::repository::render::{Output, RenderKey};

pub(crate) struct EditForecast {
    pipeline: Pipeline,
    /// The build before the edits, with its key and its output.
    build: Build,
    start: RenderKey,
    output: Arc<Output>,
    /// `None` for a kustomization.
    chart: Option<ProbedChart>,
    separate: SeparateObjects,
    /// What the search has expected of its edits of a kustomization.
    expected: RefCell<BTreeMap<RenderKey, Arc<Effect>>>,
    predictions: RefCell<BTreeMap<RenderKey, Arc<Effect>>>,
    variants: Variants,
    /// The render that has confirmed them.
    confirmed: Option<RenderKey>,
    /// The predictions that have entered the cache.
    pub cached: Vec<RenderKey>,
}

struct ProbedChart {
    helm: HelmBuild,
    values: Value,
    /// The hash of its files.
    files: RenderKey,
    /// The requests and limits that each values key sets.
    links: BTreeMap<JsonPath, Vec<Field>>,
    /// Those that come from a default, which the chart drops once their container has any value of its own.
    dropped: Vec<Field>,
}

/// What the render of all edits shows.
#[derive(PartialEq, Eq)]
pub(crate) enum Verdict {
    Confirmed,
    /// The chart drops defaults. The forecast has learned which, so the edits can be planned again.
    Corrected,
    Failed,
}

impl EditForecast {
    /// `None` unless the source renders completely.
    pub(crate) fn of(scope: Scope<'_>) -> Option<Self> {
        let Scope { subject, snapshot, source } = scope;
        let build = narrow(subject.catalog, &source.resolved.leaf, &subject.definitions());
        let output = subject.render(snapshot, &build);
        if output.incomplete_reason.is_some() {
            return None;
        }

        let chart = match &build {
            Build::Helm(helm) => Some(ProbedChart::of(scope, helm, &output)?),
            Build::Manifests(_) if !copies_resources(subject.catalog, snapshot, &build) => None,
            Build::Manifests(_) | Build::Unsupported(_) => return None,
        };
        Some(Self {
            pipeline: source.pipeline.clone(),
            start: render_key(subject, snapshot, &build),
            separate: SeparateObjects::of(subject.catalog, snapshot, &build, &output.objects),
            build,
            variants: Variants::of(output.clone()),
            output,
            chart,
            expected: RefCell::default(),
            predictions: RefCell::default(),
            confirmed: None,
            cached: Vec::new(),
        })
    }

    /// Expects the step from `snapshot` to the `edits` of a write to set its values in the workload's `block`
    /// of resources. An edit that may reach another workload is rendered: in the sum, it could hide one without an effect.
    pub(super) fn expect(
        &self,
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        write: &Write<'_>,
        edits: &Edits,
        block: &[Segment],
    ) {
        let Some(workload) = self.in_kustomization(subject, snapshot) else { return };
        if !workload.is_alone_at(write.location) {
            return;
        }

        let field = |key| Field { object: workload.position, path: [block, &json::key_path(key)].concat().into() };
        let step = write.values.present().map(|(key, amount)| (field(key), key.exact(amount).into())).collect();
        self.expect_step(subject, snapshot, edits, step);
    }

    /// The same for a removal, after which each of its slots has the amount of the merge base, or none.
    pub(super) fn expect_removal(
        &self,
        subject: Subject<'_>,
        snapshot: Snapshot<'_>,
        removal: &Removal,
        edits: &Edits,
        base: &ContainerResources,
    ) {
        let Some(workload) = self.in_kustomization(subject, snapshot) else { return };
        if removal.slots.is_empty() || !workload.is_alone_in(&removal.documents) {
            return;
        }

        let mut step = Effect::new();
        for slot in &removal.slots {
            let Some(block) = json::resources_path(workload.object, &slot.container) else {
                return;
            };
            let field = Field { object: workload.position, path: [block, json::key_path(slot.key)].concat().into() };
            step.insert(field, base.amount(slot).map(|amount| slot.key.exact(amount)).into());
        }
        self.expect_step(subject, snapshot, edits, step);
    }

    fn in_kustomization<'a>(&'a self, subject: Subject<'a>, snapshot: Snapshot<'a>) -> Option<RenderedWorkload<'a>> {
        let objects = &self.output.objects;
        let position = subject.workload_index(objects).filter(|_| self.chart.is_none())?;
        Some(RenderedWorkload {
            catalog: subject.catalog,
            snapshot,
            build: &self.build,
            separate: &self.separate,
            object: &objects[position],
            position,
        })
    }

    fn expect_step(&self, subject: Subject<'_>, snapshot: Snapshot<'_>, edits: &Edits, step: Effect) {
        let before = render_key(subject, snapshot, &self.build);
        let after = render_key(subject, Snapshot { edits, ..snapshot }, &self.build);
        let mut expected = self.expected.borrow_mut();
        let earlier = if before == self.start {
            Some(Effect::new())
        } else {
            expected.get(&before).map(|known| Effect::clone(known))
        };
        let Some(mut effect) = earlier.filter(|_| after != before) else { return };

        effect.extend(step);
        expected.entry(after).or_insert_with(|| Arc::new(effect));
    }

    /// `None` for another source, or for edits whose effect is not known.
    fn predict(&self, subject: Subject<'_>, snapshot: Snapshot<'_>, build: &Build) -> Option<Arc<Output>> {
        let key = render_key(subject, snapshot, build);
        if let Some(known) = self.predictions.borrow().get(&key) {
            return Some(self.variants.with(known));
        }

        let effect = self.effect(subject, snapshot, build)?;
        self.predictions.borrow_mut().insert(key, effect.clone());
        Some(self.variants.with(&effect))
    }

    fn effect(&self, subject: Subject<'_>, snapshot: Snapshot<'_>, build: &Build) -> Option<Arc<Effect>> {
        match &self.chart {
            Some(chart) => chart.effect(subject.catalog, snapshot, build).map(Arc::new),
            None => self.expected.borrow().get(&render_key(subject, snapshot, build)).cloned(),
        }
    }

    /// Renders the source with all `edits`. If that is as predicted, caches the steps towards it.
    pub(crate) fn confirm(&mut self, subject: Subject<'_>, start: Snapshot<'_>, edits: &Edits) -> Verdict {
        let edited = Snapshot { edits, ..start };
        let Some(build) = self.build_at(subject, edited) else { return Verdict::Failed };
        let Some(whole) = self.effect(subject, edited, &build) else { return Verdict::Failed };

        // It stays in the cache, as the start of the next forecast for this source.
        let renderer = &subject.catalog.renderer;
        renderer.forget(render_key(subject, edited, &build));
        let actual = renderer.render(edited, &build, subject.live.release.as_ref());
        if !self.is_as_predicted(subject, start, &actual, &whole) {
            self.predictions.take();
            return self.chart.as_mut().map_or(Verdict::Failed, |chart| chart.learn_dropped(&self.output, &actual));
        }

        // A later render must not differ from a step in whether `1` is a number.
        let respelled = whole.iter().filter(|(field, value)| field.read(&actual) != *value).collect::<Vec<_>>();
        // The cache takes over the copies, and drops them with the predictions.
        let variants = Arc::new(std::mem::replace(&mut self.variants, Variants::of(self.output.clone())));
        for (key, mut effect) in self.predictions.take() {
            // A step that drops a chart's default is only ever refused.
            let is_dropped = |value: &Value| value.is_null() && self.chart.is_some();
            if effect.iter().all(|(field, value)| is_dropped(value) || whole.get(field) == Some(value)) {
                for (field, _) in &respelled {
                    if let Some(value) = Arc::make_mut(&mut effect).get_mut(field).filter(|value| !value.is_null()) {
                        value.clone_from(field.read(&actual));
                    }
                }
                renderer.remember(key, variants.clone(), effect);
                self.cached.push(key);
            }
        }
        self.confirmed = Some(render_key(subject, edited, &build));
        Verdict::Confirmed
    }

    /// Whether `edits` that were really made are as predicted too; `None` if no prediction was used for them. If a
    /// workload was left out, they are only a step, in which that workload may inherit a value from another.
    pub(crate) fn holds_for(&self, subject: Subject<'_>, start: Snapshot<'_>, edits: &Edits) -> Option<bool> {
        let edited = Snapshot { edits, ..start };
        let build = self.build_at(subject, edited)?;
        if [Some(self.start), self.confirmed].contains(&Some(render_key(subject, edited, &build))) {
            return Some(true);
        }
        let effect = self.effect(subject, edited, &build)?;
        let actual = subject.catalog.renderer.render_uncached(edited, &build, subject.live.release.as_ref());
        Some(self.is_as_predicted(subject, start, &actual, &effect))
    }

    fn build_at(&self, subject: Subject<'_>, snapshot: Snapshot<'_>) -> Option<Build> {
        let leaf = self.pipeline.resolve(subject.catalog, snapshot).ok()?.leaf;
        Some(narrow(subject.catalog, &leaf, &subject.definitions()))
    }

    /// Whether the render shows nothing but the `effect`.
    fn is_as_predicted(&self, subject: Subject<'_>, start: Snapshot<'_>, actual: &Output, effect: &Effect) -> bool {
        let is_whole = actual.incomplete_reason.is_none() && actual.objects.len() == self.output.objects.len();
        if !is_whole || !effect.iter().all(|(field, value)| field.has(value, actual)) {
            return false;
        }

        let changes = subject.catalog.random_fields.changes(
            &self.pipeline.label(),
            [&self.output, actual],
            |object, path| effect.contains_key(&Field { object, path: path.into() }),
            || subject.render_again(start, &self.build, &self.output),
        );
        changes.first().is_none()
    }
}

/// The output of a build, which is predicted if the `forecast` can.
pub(crate) fn render(
    forecast: Option<&EditForecast>,
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    build: &Build,
) -> Arc<Output> {
    let predicted = forecast.and_then(|forecast| forecast.predict(subject, snapshot, build));
    predicted.unwrap_or_else(|| subject.render(snapshot, build))
}

impl Field {
    /// The resources that contain it.
    fn block(&self) -> Self {
        Self { object: self.object, path: self.path[..self.path.len().saturating_sub(2)].into() }
    }

    fn read<'a>(&self, output: &'a Output) -> &'a Value {
        json::get(&output.objects[self.object], &self.path)
    }

    fn has(&self, quantity: &Value, output: &Output) -> bool {
        let actual = self.read(output);
        let key = json::resource_key(&self.path[self.path.len().saturating_sub(2)..]);
        let amounts = key.and_then(|key| json::quantity(key, actual).zip(json::quantity(key, quantity)));
        actual == quantity || amounts.is_some_and(|(actual, expected)| actual == expected)
    }
}

impl ProbedChart {
    fn of(scope: Scope<'_>, helm: &HelmBuild, output: &Output) -> Option<Self> {
        let mut links = BTreeMap::<_, Vec<_>>::new();
        for link in Probe::of(scope).links() {
            let object = output.objects.iter().position(|object| {
                object["kind"] == link.object["kind"]
                    && json::name(object) == json::name(link.object)
                    && json::written_namespace(object) == json::written_namespace(link.object)
            })?;
            links.entry(link.values_path).or_default().push(Field { object, path: link.path.into() });
        }

        let files = chart_key(scope.subject.catalog, scope.snapshot, helm);
        Some(Self { helm: helm.clone(), values: user_values(scope.snapshot, helm), files, links, dropped: Vec::new() })
    }

    /// `None` for another release, or if anything differs but values that the probe has followed.
    fn effect(&self, catalog: &Catalog, snapshot: Snapshot<'_>, build: &Build) -> Option<Effect> {
        let Build::Helm(helm) = build else { return None };
        let with_old_values =
            HelmBuild { values: self.helm.values.clone(), parameters: self.helm.parameters.clone(), ..helm.clone() };
        if with_old_values != self.helm || chart_key(catalog, snapshot, helm) != self.files {
            return None;
        }

        let values = user_values(snapshot, helm);
        let mut effect = Effect::new();
        for path in json::differences(&self.values, &values) {
            let value = Some(json::get(&values, &path)).filter(|value| !value.is_null())?;
            effect.extend(self.links.get(&path)?.iter().map(|field| (field.clone(), value.clone())));
        }

        let edited = effect.keys().map(Field::block).collect::<BTreeSet<_>>();
        for field in self.dropped.iter().filter(|field| edited.contains(&field.block())) {
            effect.entry(field.clone()).or_insert(Value::Null);
        }
        (!effect.is_empty()).then_some(effect)
    }

    fn learn_dropped(&mut self, before: &Output, after: &Output) -> Verdict {
        if !self.dropped.is_empty() || before.objects.len() != after.objects.len() {
            return Verdict::Failed;
        }
        let fields = self.links.values().flatten();
        self.dropped =
            fields.filter(|field| !field.read(before).is_null() && field.read(after).is_null()).cloned().collect();
        if self.dropped.is_empty() { Verdict::Failed } else { Verdict::Corrected }
    }
}

fn render_key(subject: Subject<'_>, snapshot: Snapshot<'_>, build: &Build) -> RenderKey {
    subject.catalog.renderer.key(snapshot, build, subject.live.release.as_ref())
}

fn chart_key(catalog: &Catalog, snapshot: Snapshot<'_>, helm: &HelmBuild) -> RenderKey {
    catalog.renderer.key(snapshot, &Build::of_chart(helm.chart.clone()), None)
}
