//! Evictions in several namespaces side by side, as one stream of events with one start and one result.

use futures::future::join_all;
use jiff::Timestamp;

use super::{EvictionRunner, EvictionSpec};
use crate::cluster::eviction::Lifecycle;
use crate::core::eviction::event::{Event, PodEvent};
use crate::core::eviction::outcome::EvictResult;

pub(crate) struct NamespaceEviction<'a, L> {
    pub runner: EvictionRunner<'a, L>,
    pub spec: EvictionSpec,
}

/// `None` if there is no namespace.
pub(crate) async fn evict_all<L: Lifecycle + Sync>(
    evictions: Vec<NamespaceEviction<'_, L>>,
    on_event: &(dyn Fn(Timestamp, &Event) + Sync),
) -> Option<EvictResult> {
    let (first, others) = evictions.split_first()?;
    let (clock, has_several) = (first.runner.clock, !others.is_empty());
    let mut started = first.runner.started(&first.spec);
    for NamespaceEviction { runner, spec } in others {
        started.namespace = format!("{},{}", started.namespace, runner.namespace);
        started.pods.extend(runner.started(spec).pods);
    }
    on_event(clock.now(), &Event::Started(started));

    let runs = evictions.into_iter().map(async |NamespaceEviction { runner, spec }| {
        let namespace = has_several.then(|| runner.namespace.clone());
        let mut forward = |at: Timestamp, event: &Event| match event {
            Event::Started(_) | Event::Result(_) => {}
            Event::Pod(pod) => {
                on_event(at, &Event::Pod(Box::new(PodEvent { namespace: namespace.clone(), ..(**pod).clone() })));
            }
            Event::Mode { .. } | Event::Notice { .. } => on_event(at, event),
        };
        let mut result = Box::pin(runner.evict(spec, &mut forward)).await;
        result.pods.iter_mut().for_each(|pod| pod.namespace.clone_from(&namespace));
        if let Some(namespace) = &namespace {
            result.warnings.iter_mut().for_each(|warning| *warning = format!("in {namespace}: {warning}"));
        }
        result
    });

    let result = join_all(runs).await.into_iter().reduce(EvictResult::merged)?;
    on_event(clock.now(), &Event::Result(Box::new(result.clone())));
    Some(result)
}
