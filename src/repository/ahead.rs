//! Renders ahead, on all cores, what the placements of several workloads will need.
//!
//! Placements build on each other, so they are made one after the other. But a Helm release or a kustomization
//! depends only on its own edits. The searches of each such source are therefore run on a thread and discarded, which
//! leaves their renders in the cache.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use super::discovery::pipeline::{ParentStage, narrow};
use super::discovery::subject::Subject;
use super::edit::forecast::{self, EditForecast, Verdict};
use super::edit::search::place;
use super::edit::take_out::then_place;
use super::error::PlacementError;
use super::files::{Edits, Snapshot};
use super::identify::{Scope, Sought, Source, identify, with_source};
use super::live::LiveSource;
use super::render::build::Build;
use super::saved::named_source;

use super::edit::probe::Probe;
use super::{Placement, PlacementOptions, Repository, TakeOut};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;

/// The arguments with which `place` is expected to be called. A wrong guess only costs time.
#[derive(Clone)]
pub(crate) struct Request {
    pub workload: WorkloadRef,
    pub live: LiveSource,
    pub desired: ContainerResources,
    pub take_out: Option<TakeOut>,
}

/// A forecast whose predictions are in the cache.
pub(crate) struct PredictedRender {
    forecast: EditForecast,
    /// One workload of its source.
    request: Request,
    /// The edits that it starts from.
    edits: Edits,
    /// All workloads of its source.
    pub workloads: BTreeSet<WorkloadRef>,
}

impl Request {
    /// The number of containers that it edits.
    fn containers(&self) -> usize {
        self.desired.len().max(self.take_out.as_ref().map_or(0, |take_out| take_out.rejected.len()))
    }

    /// Equal for the workloads of one release. `None` if nothing suggests a chart.
    fn release(&self) -> Option<String> {
        let live = &self.live;
        let name = live.release_name().or(live.label("app.kubernetes.io/instance"));
        let by_name = name.map(|name| format!("{}/{name}", self.workload.namespace));
        live.owner().map(|owner| owner.to_string()).or(by_name)
    }
}

impl Repository {
    /// Calls `on_done` for each workload that it has rendered.
    pub(crate) fn render_ahead(
        &self,
        requests: &[Request],
        options: &PlacementOptions,
        on_done: impl Fn() + Sync,
    ) -> Vec<PredictedRender> {
        let next = AtomicUsize::new(0);
        let predictions = Mutex::new(Vec::new());
        self.catalog.renderer.reserving(|| {
            let sources = self.by_source(requests, options);
            let work = || {
                while let Some(requests) = sources.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let prediction = self.render_source(requests, options, &on_done);
                    predictions.lock().unwrap_or_else(PoisonError::into_inner).extend(prediction);
                }
            };
            let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(sources.len());
            std::thread::scope(|scope| {
                // A dropped handle detaches its thread, which can crash glibc if the thread is just exiting.
                let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
                for worker in workers {
                    worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                }
            });
        });
        predictions.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a render confirms what was predicted for the edits that have been applied.
    pub(crate) fn keeps(&self, PredictedRender { forecast, request, edits, .. }: &PredictedRender) -> bool {
        let subject = self.subject(&request.workload, &request.live);
        let snapshot = Snapshot { edits, ..self.snapshot() };

        // The steps after the last predicted one were rendered, and compared with that one.
        let mut newest_first =
            (1..=self.steps.len()).rev().map(|count| self.steps[..count].iter().flat_map(Edits::clone));
        newest_first.find_map(|files| forecast.holds_for(subject, snapshot, &files.collect())).unwrap_or(true)
    }

    /// Discards everything that was applied, and these predictions. Later edits take no shortcut.
    pub(crate) fn check_each_edit<'a>(&mut self, doubted: impl IntoIterator<Item = &'a PredictedRender>) {
        self.reset();
        self.checks_each_edit = true;
        for key in doubted.into_iter().flat_map(|prediction| &prediction.forecast.cached) {
            self.catalog.renderer.forget(*key);
        }
    }

    fn sought<'a>(&'a self, Request { workload, live, desired, .. }: &'a Request) -> Sought<'a> {
        Sought { subject: self.subject(workload, live), desired, accepts_twins: false }
    }

    /// The largest first.
    fn by_source<'a>(&self, requests: &'a [Request], options: &PlacementOptions) -> Vec<Vec<&'a Request>> {
        let mut sources = BTreeMap::<_, Vec<_>>::new();
        for request in requests {
            let naming = named_source(self.sought(request).subject, self.snapshot(), &options.naming);
            let declared = naming.as_ref().unwrap_or(&options.naming).declared_release();
            let declared = declared.map(|release| format!("{release:?} {}", request.workload.namespace));
            if let Some(source) =
                declared.or_else(|| self.kustomization(request, options)).or_else(|| request.release())
            {
                sources.entry(source).or_default().push(request);
            }
        }
        let mut sources = sources.into_values().collect::<Vec<_>>();
        sources.sort_by_key(|requests| std::cmp::Reverse(requests.len()));
        sources
    }

    /// Equal for the workloads that one run of kustomize renders.
    fn kustomization(&self, request: &Request, options: &PlacementOptions) -> Option<String> {
        let sought = self.sought(request);
        let definitions = sought.subject.definitions();
        // The selection would render a chart here, one after the other.
        if definitions.is_empty() || request.live.release_name().is_some() {
            return None;
        }

        let source = identify(sought, self.snapshot(), &options.naming).ok()?;
        let leaf = narrow(&self.catalog, &source.resolved.leaf, &definitions);
        matches!(&leaf, Build::Manifests(manifests) if manifests.needs_kustomize()).then(|| format!("{leaf:?}"))
    }

    fn render_source(
        &self,
        requests: &[&Request],
        options: &PlacementOptions,
        on_done: &impl Fn(),
    ) -> Option<PredictedRender> {
        let sought @ Sought { subject, .. } = self.sought(requests[0]);
        let selected = identify(sought, self.snapshot(), &options.naming).ok()?;
        let first = Scope { subject, snapshot: self.snapshot(), source: &selected };
        let is_chart = matches!(selected.resolved.leaf, Build::Helm(_));
        if !is_chart && self.kustomization(requests[0], options).is_none() {
            return None;
        }

        let containers = requests.iter().map(|request| request.containers()).sum::<usize>();
        // Its edit may change a build that other sources share, whose render would be outdated by their edits.
        let is_kustomized =
            |stage: &ParentStage| matches!(&stage.build, Build::Manifests(own) if own.needs_kustomize());
        if containers == 1 && is_chart && selected.resolved.parents.iter().any(is_kustomized) {
            Probe::of(first);
            return None;
        }

        let mut confirmed = None;
        // Only the first search of a workload counts.
        let searches = Cell::new(0);
        let on_searched = || {
            if searches.replace(searches.get() + 1) < requests.len() {
                on_done();
            }
        };
        if containers > 1
            && let Some(mut forecast) = EditForecast::of(first)
        {
            let mut verdict = Verdict::Corrected;
            while verdict == Verdict::Corrected {
                let edits = self.search_all(requests, options, Some(&forecast), on_searched);
                verdict = forecast.confirm(subject, self.snapshot(), &edits);
            }
            confirmed = (verdict == Verdict::Confirmed).then_some(forecast);
        }
        // The probes of a chart are renders too.
        if is_chart || confirmed.is_none() {
            self.search_all(requests, options, None, on_searched);
        }
        let workloads = requests.iter().map(|request| request.workload.clone()).collect();
        Some(PredictedRender {
            forecast: confirmed?,
            request: requests[0].clone(),
            edits: self.edits.clone(),
            workloads,
        })
    }

    /// The edits so far, with those of the requests that can be placed.
    fn search_all(
        &self,
        requests: &[&Request],
        options: &PlacementOptions,
        forecast: Option<&EditForecast>,
        on_done: impl Fn(),
    ) -> Edits {
        let mut edits = self.edits.clone();
        for request in requests {
            let placement =
                self.search_ahead(request, options, Snapshot { edits: &edits, ..self.snapshot() }, forecast);
            edits.extend(placement.map_or_default(|placement| placement.files));
            on_done();
        }
        edits
    }

    fn search_ahead(
        &self,
        request: &Request,
        options: &PlacementOptions,
        snapshot: Snapshot<'_>,
        forecast: Option<&EditForecast>,
    ) -> Result<Placement, PlacementError> {
        let sought @ Sought { subject, desired, .. } = self.sought(request);
        let options = &PlacementOptions { take_out: request.take_out.clone(), ..options.clone() };

        // To identify it after the edits would take the renders that the forecast saves.
        with_source(sought, self.snapshot(), &options.naming, |source| {
            let source = &resolved_in(subject, snapshot, source);
            let scope = Scope { subject, snapshot, source };
            let Some(take_out) = &options.take_out else {
                return place(scope, desired, options, forecast);
            };

            then_place(scope, desired, take_out, forecast, |snapshot, remaining| {
                let source = &rendered_in(subject, snapshot, source, forecast);
                place(Scope { subject, snapshot, source }, remaining, options, forecast)
            })
        })
    }
}

fn resolved_in(subject: Subject<'_>, snapshot: Snapshot<'_>, source: &Source) -> Source {
    let resolved = source.pipeline.resolve(subject.catalog, snapshot);
    Source { resolved: resolved.unwrap_or_else(|_| source.resolved.clone()), ..source.clone() }
}

/// The source after a removal, which has changed the workload itself.
fn rendered_in(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    source: &Source,
    forecast: Option<&EditForecast>,
) -> Source {
    let source = resolved_in(subject, snapshot, source);
    let leaf = narrow(subject.catalog, &source.resolved.leaf, &subject.definitions());
    let output = forecast::render(forecast, subject, snapshot, &leaf);
    let rendered = subject.workload_index(&output.objects).map(|index| output.objects[index].clone());
    Source { rendered, ..source }
}
