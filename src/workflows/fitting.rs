//! Fits a recommender's output to the live workload.

use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::cluster::ClusterError;
use crate::cluster::resources::{keda, namespaces};
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::limit_range::LimitRange;
use crate::core::preflight::recommender::{self, Delivery, FitError, FitInputs, with_injected};
use crate::core::record::journal::{Record, Run};
use crate::core::record::standing::WorkloadFacts;
use crate::error::{CommandError, CommandResult};
use crate::render::term::style::Line;
use crate::source::LoadedRecommendation;

pub(crate) enum Fit {
    Done,
    /// The team excludes the workload. That is an error only if it was named, or if no other remains.
    Ignored(CommandError),
}

/// The settings of [`fit_to_workload`].
#[derive(Clone, Copy)]
pub(crate) struct Fitting {
    pub delivery: Delivery,
    pub strict: bool,
    pub notify: fn(Line),
    /// A run that has started can be resumed or rolled back although its workload was excluded since.
    pub is_for_recorded_run: bool,
}

impl Fitting {
    /// Repeats the fitting of a recorded run, without notices.
    pub(crate) fn as_for(run: Option<&Run>) -> Self {
        let allow_one_way = run.is_some_and(|run| run.started.policy.allow_one_way);
        Self { delivery: Delivery::resize(allow_one_way), strict: false, notify: |_| {}, is_for_recorded_run: true }
    }
}

/// Fits a recommender's output to the workload's containers, pods, HPAs and annotations, and to the namespace's `LimitRange`s.
pub(crate) async fn fit_to_workload(
    loaded: &mut LoadedRecommendation,
    session: &Session,
    Fitting { delivery, strict, notify, is_for_recorded_run }: Fitting,
) -> CommandResult<Fit> {
    let Some(options) = loaded.recommender_options.take() else { return Ok(Fit::Done) };
    let workload = session.workload(&loaded.recommendation.workload).await?;
    let (origin, reference) = (loaded.origin.in_words(), &workload.reference);
    let recommended = loaded.recommendation.containers();
    let all_in_template = recommended.keys().all(|name| workload.template.contains_key(name));
    let pods = match current_pods(session, &workload).await {
        // `commit -f` and `export` work without this permission, and a run's preflight names it.
        Err(ClusterError::Forbidden { .. }) if all_in_template => Vec::new(),
        pods => pods?,
    };
    let limit_range = capping_range(session, &reference.namespace, options.caps_to_limit_range).await;
    let hpas = keda::autoscalers(&session.connection.read, reference).await.map_err(|error| error.to_string());
    let namespace = namespaces::annotations(&session.connection.read, &reference.namespace).await;
    let mut notices = Vec::new();
    let settings = workload
        .annotations
        .clone()
        .or(&namespace.unwrap_or_default())
        .parse(&with_injected(&workload.template, pods.iter()));
    let settings = match settings {
        Err(invalid) if !is_for_recorded_run => return Err(CommandError::refused(format!("{reference}: {invalid}"))),
        settings => settings.unwrap_or_default(),
    };
    if !is_for_recorded_run && let Some(annotation) = settings.ignored_by {
        let refusal = CommandError::refused(format!("{reference}: {annotation} excludes it"));
        return Ok(Fit::Ignored(refusal.hint("to change it anyway, pass the values with --set")));
    }
    let record = session.record(&workload).await.unwrap_or_else(|error| {
        notices.push(format!("not checked for denied decreases: {error}").into());
        Record::default()
    });
    let mut denied_cuts =
        WorkloadFacts::of(&workload, &pods, &record).standing().timelines.denied_cuts(session.clock.now());
    // A run that is repeated or resumed was fitted before its own denial.
    let own = if is_for_recorded_run { record.run.as_ref() } else { record.active() };
    denied_cuts.retain(|(_, hold)| own.is_none_or(|run| run.started.run != hold.run.number));
    let inputs = FitInputs {
        origin: &origin,
        workload: &workload,
        pods: &pods,
        delivery,
        strict,
        limit_range,
        hpas,
        min: settings.min,
        max: settings.max,
        denied_cuts,
        now: session.clock.now(),
        own_run: own,
    };
    let fitted = inputs.fit(recommended, &options, &mut notices);
    for notice in &notices {
        notify(session.connection_flags.line(notice));
    }
    loaded.recommendation = fitted.map_err(|FitError { message, hint }| CommandError {
        hints: Vec::from_iter(hint),
        ..CommandError::refused(message)
    })?;
    Ok(Fit::Done)
}

/// If the range is unreadable, the server dry run reports violations instead.
async fn capping_range(session: &Session, namespace: &str, caps: bool) -> LimitRange {
    if caps {
        session.cluster.limit_ranges(namespace).await.unwrap_or_default().container
    } else {
        LimitRange::default()
    }
}

/// The workload's pods, without those that are ending or have ended.
async fn current_pods(session: &Session, workload: &WorkloadView) -> Result<Vec<PodView>, ClusterError> {
    let mut pods = session.cluster.cached_pods(workload).await?;
    pods.retain(|pod| workload.has_replica(pod));
    Ok(pods)
}

/// The resources of injected containers, which are in the pods but not in the template.
pub(crate) async fn injected(session: &Session, workload: &WorkloadView) -> CommandResult<ContainerResources> {
    let pods = session.cluster.pods(workload).await?.pods;
    Ok(recommender::injected(&workload.template, pods.iter().filter(|pod| workload.owns(pod))))
}
