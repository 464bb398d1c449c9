//! Paginated lists and watches of any kind of object, through kube.

use std::fmt::Debug;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, TryStreamExt as _};
use kube::api::ListParams;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::utils;
use kube::runtime::watcher::{self, watcher};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;

use crate::cluster::{ClusterError, WatchEvent, errors};
use crate::core::base::backoff::Backoff;

/// Backoff after a failed list or watch. The cap is low because `evict` must see the controllers' progress within 5 s,
/// or it treats them as stalled.
const RETRY_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(2) };

/// Visits the items of a list, page by page.
pub(crate) async fn each_item<K: Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    mut params: ListParams,
    mut visit: impl FnMut(K),
) -> kube::Result<()> {
    loop {
        let page = api.list(&params).await?;
        page.items.into_iter().for_each(&mut visit);

        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(());
        }
    }
}

/// Lists all pages of objects and converts each object with `view`. `resource` names them in errors.
pub(crate) async fn list<K, V>(
    api: &Api<K>,
    params: ListParams,
    resource: &str,
    view: impl Fn(&K) -> Option<V>,
) -> Result<Vec<V>, ClusterError>
where
    K: Clone + DeserializeOwned + Debug,
{
    let mut objects = Vec::new();
    let listed = each_item(api, params, |object| objects.extend(view(&object))).await;
    listed.map_err(|error| ClusterError::of(format!("cannot list {resource}"), &error))?;
    Ok(objects)
}

/// Watches objects and converts each with `view`. Starts with a complete list, and retries after every error.
pub(crate) fn watch_objects<K, V>(
    api: Api<K>,
    config: watcher::Config,
    view: impl Fn(&K) -> Option<V> + Send + 'static,
) -> BoxStream<'static, WatchEvent<V>>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    V: Send + 'static,
{
    let mut listed = Vec::new();
    let mut convert = move |event: watcher::Event<K>| match event {
        watcher::Event::Init => {
            listed = Vec::new();
            None
        }
        watcher::Event::InitApply(object) => {
            listed.extend(view(&object));
            None
        }
        watcher::Event::InitDone => Some(WatchEvent::Listed(std::mem::take(&mut listed))),
        watcher::Event::Apply(object) => view(&object).map(WatchEvent::Applied),
        watcher::Event::Delete(object) => Some(WatchEvent::Deleted(object.meta().uid.clone()?.into())),
    };
    // Drop `Init` before applying the backoff. The watcher emits it before each attempt to list, and like every `Ok`
    // item it would reset the backoff.
    let events = watcher(api, config).try_filter_map(move |event| futures::future::ok(convert(event)));
    events.backoff(WatcherBackoff::default()).map(|event| event.unwrap_or_else(|error| error_event(&error))).boxed()
}

/// [`RETRY_BACKOFF`] as a kube `Backoff`. Holds the number of consecutive failures.
#[derive(Default)]
struct WatcherBackoff(u32);

impl Iterator for WatcherBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let delay = RETRY_BACKOFF.delay(self.0);
        self.0 += 1;
        Some(delay)
    }
}

impl utils::Backoff for WatcherBackoff {
    fn reset(&mut self) {
        self.0 = 0;
    }
}

fn error_event<T>(error: &watcher::Error) -> WatchEvent<T> {
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => {
            let reason = errors::format_error(error);
            if errors::is_auth_error(error) { WatchEvent::Forbidden(reason) } else { WatchEvent::Disconnected(reason) }
        }
        watcher::Error::WatchError(status) => WatchEvent::Disconnected(errors::one_line(&status.message)),
        watcher::Error::NoResourceVersion => {
            WatchEvent::Disconnected("the list response has no resourceVersion".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::client::Body;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failing_list_is_retried_with_backoff() {
        let unavailable = |_: Request<Body>| async { Response::builder().status(503).body(Body::empty()) };
        let api = Api::<ConfigMap>::all(kube::Client::new(tower::service_fn(unavailable), "shop"));
        let started = Instant::now();
        let failures = watch_objects(api, watcher::Config::default(), |_| Some(()));
        let millis = failures.take(6).map(|_| started.elapsed().as_millis()).collect::<Vec<_>>().await;
        assert_eq!(millis, [0, 500, 1500, 3500, 5500, 7500]);
    }
}
