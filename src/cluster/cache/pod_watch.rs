//! The pod watch: a paginated list, then a watch from its version, restarted on failure.
//!
//! Pods are converted as they arrive, so thousands of manifests are never held in memory. kube's watcher is not used
//! because it keeps a page of manifests and does not report a disconnection immediately.

use std::collections::VecDeque;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use kube::api::{ListParams, WatchParams};
use tokio::time::Instant;

use crate::cluster::client::auth_grace::AUTH_GRACE_PERIOD;
use crate::cluster::errors::{format_error, is_auth_error, one_line};
use crate::cluster::wire::partial_pod::{PartialPod, StringInterner};
use crate::cluster::wire::pods_api::PodsApi;
use crate::cluster::wire::watch_events::{Event, Events};
use crate::cluster::{ClusterError, PodListing, WatchEvent};
use crate::core::base::backoff::Backoff;

/// Retry backoff. It starts short, because a restarting API server is back within seconds.
const WATCH_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(5) };

/// Delay before reopening a watch, to avoid a hot loop if an intermediary closes every watch immediately.
const REOPEN_DELAY: Duration = Duration::from_millis(100);

/// The watch's `timeoutSeconds`.
const WATCH_SECONDS: u32 = 280;

/// A connection that stays silent for this long has outlasted `WATCH_SECONDS`, so it is considered dead and is closed.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// Timeout for the response headers, which the server sends before any event.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// A watch that closes sooner than this counts as short.
const MIN_WATCH_DURATION: Duration = Duration::from_secs(5);

/// After this many short watches without a pod event in between, fall back to polling: an intermediary is closing
/// watches before events arrive.
const MAX_SHORT_WATCHES: u32 = 3;

/// The delay between lists while polling.
const POLL_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(2) };

enum State {
    /// List all pods.
    List,
    /// Open a watch from this version.
    Open {
        version: String,
    },
    Watching {
        version: String,
        events: Events,
        opened_at: Instant,
    },
    Done,
}

struct Watch<P> {
    api: PodsApi,
    selector: String,
    interner: StringInterner,
    project: PodProjection<P>,
    state: State,
    /// Consecutive disconnections, for the backoff.
    failures: u32,
    /// Consecutive watches that closed early or expired (410). A pod event resets the count.
    short_watches: u32,
    forbidden_since: Option<Instant>,
    /// Delay before the next step.
    pause: Option<Duration>,
    queue: VecDeque<WatchEvent<P>>,
}

/// Watches the pods that match `selector`. Starts with a complete list: `initial_list` if given, else a new list.
pub(crate) fn watch<P: Send + 'static>(
    api: PodsApi,
    selector: String,
    interner: StringInterner,
    project: PodProjection<P>,
    initial_list: Option<PodListing<P>>,
) -> BoxStream<'static, WatchEvent<P>> {
    let (failures, short_watches, forbidden_since, pause) = (0, 0, None, None);
    let (state, queue) = (State::List, VecDeque::new());
    let mut watch =
        Watch { api, selector, interner, project, state, failures, short_watches, forbidden_since, pause, queue };
    if let Some(listing) = initial_list {
        watch.state = watch.emit_list(listing);
    }
    stream::unfold(watch, |mut watch| async move {
        loop {
            if let Some(event) = watch.queue.pop_front() {
                return Some((event, watch));
            }
            if let Some(pause) = watch.pause.take() {
                tokio::time::sleep(pause).await;
            }
            watch = watch.step().await?;
        }
    })
    // Consumers poll again after the stream has ended, which would make `unfold` panic.
    .fuse()
    .boxed()
}

impl<P: Send + 'static> Watch<P> {
    /// Advances the state machine by one list, connection or event. `None` once the watch has ended.
    async fn step(mut self) -> Option<Self> {
        self.state = match std::mem::replace(&mut self.state, State::Done) {
            State::List => self.list().await,
            State::Open { version } => self.open(version).await,
            State::Watching { version, events, opened_at } => self.read_event(version, events, opened_at).await,
            State::Done => return None,
        };
        Some(self)
    }

    async fn list(&mut self) -> State {
        match list_pods(&self.api, &self.selector, &self.interner, self.project).await {
            Ok(listing) => self.emit_list(listing),
            Err(error @ ClusterError::Forbidden { .. }) => self.on_forbidden(error.to_string(), State::List),
            Err(error @ ClusterError::Unknown { .. }) => self.on_disconnected(error.to_string(), State::List),
        }
    }

    /// Emits the list and continues from its version.
    fn emit_list(&mut self, PodListing { pods, version }: PodListing<P>) -> State {
        (self.failures, self.forbidden_since) = (0, None);
        self.queue.push_back(WatchEvent::Connected);
        self.queue.push_back(WatchEvent::Listed(pods));
        State::Open { version }
    }

    async fn open(&mut self, version: String) -> State {
        let params = WatchParams::default().labels(&self.selector).timeout(WATCH_SECONDS);
        let response = tokio::time::timeout(OPEN_TIMEOUT, self.api.watch(&params, &version)).await;
        let Ok(response) = response else {
            return self.on_disconnected("timed out opening the pod watch".to_owned(), State::Open { version });
        };
        match response {
            Ok(events) => {
                if self.failures > 0 {
                    self.queue.push_back(WatchEvent::Connected);
                }
                (self.failures, self.forbidden_since) = (0, None);
                State::Watching { version, events, opened_at: Instant::now() }
            }
            Err(kube::Error::Api(status)) if status.code == 410 => self.on_expired(),
            Err(error) if is_auth_error(&error) => self.on_forbidden(format_error(&error), State::Open { version }),
            Err(error) => self.on_disconnected(format_error(&error), State::Open { version }),
        }
    }

    async fn read_event(&mut self, mut version: String, mut events: Events, opened_at: Instant) -> State {
        let Ok(Some(Ok(event))) = tokio::time::timeout(IDLE_TIMEOUT, events.next()).await else {
            return self.on_closed(version, opened_at);
        };
        let pod = match event {
            Event::Applied(pod) => {
                self.short_watches = 0;
                self.queue.extend((self.project)(&pod, &self.interner).map(WatchEvent::Applied));
                pod
            }
            Event::Deleted(pod) => {
                self.short_watches = 0;
                self.queue.extend(pod.metadata.uid.as_deref().map(|uid| WatchEvent::Deleted(uid.into())));
                pod
            }
            Event::Bookmark(bookmark) => bookmark,
            // Every error event requires a relist, but 410 Expired is not a disconnection.
            Event::Failed(status) if status.code == 410 => return self.on_expired(),
            Event::Failed(status) => return self.on_disconnected(one_line(&status.message), State::List),
        };
        if let Some(latest) = pod.metadata.resource_version.as_deref() {
            latest.clone_into(&mut version);
        }
        State::Watching { version, events, opened_at }
    }

    /// Resumes from the last seen version after a server timeout or a broken connection.
    fn on_closed(&mut self, version: String, opened_at: Instant) -> State {
        let is_short = opened_at.elapsed() < MIN_WATCH_DURATION;
        self.short_watches = if is_short { self.short_watches + 1 } else { 0 };
        self.reopen_or_poll(State::Open { version })
    }

    /// Relists after a 410.
    fn on_expired(&mut self) -> State {
        self.short_watches += 1;
        self.reopen_or_poll(State::List)
    }

    /// Continues with `next`, or falls back to polling when watches keep failing.
    fn reopen_or_poll(&mut self, next: State) -> State {
        if self.short_watches < MAX_SHORT_WATCHES {
            self.pause = Some(REOPEN_DELAY);
            return next;
        }
        self.pause = Some(POLL_BACKOFF.delay(self.short_watches.saturating_sub(MAX_SHORT_WATCHES)));
        State::List
    }

    /// Reports a 401 or 403 as a disconnection until it outlasts the restart grace period.
    fn on_forbidden(&mut self, reason: String, retry: State) -> State {
        let since = *self.forbidden_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= AUTH_GRACE_PERIOD {
            self.queue.push_back(WatchEvent::Forbidden(reason));
            return State::Done;
        }
        self.on_disconnected(reason, retry)
    }

    /// Reports a disconnection, and delays `retry` with exponential backoff. Queued events are emitted first.
    fn on_disconnected(&mut self, reason: String, retry: State) -> State {
        self.queue.push_back(WatchEvent::Disconnected(reason));
        self.pause = Some(WATCH_BACKOFF.delay(self.failures));
        self.failures += 1;
        retry
    }
}

/// Size of the first page of a pod list. Later pages are smaller if they would exceed `MAX_PAGE_BYTES`.
const FIRST_PAGE_SIZE: u32 = 500;
const MAX_PAGE_BYTES: usize = 2_500_000;

/// Projects a pod to the fields that the caller keeps.
pub(crate) type PodProjection<P> = fn(&PartialPod, &StringInterner) -> Option<P>;

/// Lists pods in pages and returns the `resourceVersion` to watch from. Each page is decoded while the next is fetched.
pub(crate) async fn list_pods<P: Send + 'static>(
    api: &PodsApi,
    selector: &str,
    interner: &StringInterner,
    project: PodProjection<P>,
) -> Result<PodListing<P>, ClusterError> {
    let first_params = ListParams::default().labels(selector).limit(FIRST_PAGE_SIZE);
    let list_error = |error: kube::Error| ClusterError::of("cannot list pods", &error);
    let mut pods = Vec::new();
    let mut page = api.list_raw(&first_params).await.map_err(list_error)?;
    let shrink_factor = u32::try_from(page.body_len().div_ceil(MAX_PAGE_BYTES)).unwrap_or(FIRST_PAGE_SIZE).max(1);
    let later_params = first_params.limit(FIRST_PAGE_SIZE.div_ceil(shrink_factor));
    loop {
        let metadata = page.metadata().map_err(list_error)?;
        let interner = interner.clone();
        let decode = move || Ok(page.pods()?.iter().filter_map(|pod| project(pod, &interner)).collect::<Vec<_>>());
        let Some(token) = metadata.next.filter(|token| !token.is_empty()) else {
            pods.extend(decode().map_err(list_error)?);
            return Ok(PodListing { pods, version: metadata.resource_version.unwrap_or_default() });
        };
        let next_params = later_params.clone().continue_token(&token);
        let (next_page, decoded) = tokio::join!(api.list_raw(&next_params), tokio::task::spawn_blocking(decode));
        pods.extend(decoded.expect("decoding a page does not panic").map_err(list_error)?);
        page = next_page.map_err(list_error)?;
    }
}
