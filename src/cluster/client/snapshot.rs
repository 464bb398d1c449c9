//! A client that asks the API server each question once, for the phase in which a command decides about many workloads.
//!
//! Discovery, the gate and the preflight each read a workload in their own way, and take one at a time. They stay that
//! simple because the snapshot sits below them: once a few objects of a kind were asked for, it lists that kind in the
//! namespace, and answers from the list. A command for one workload never comes that far, and a failed list only sends
//! the requests on, so a role needs no further permission.
//!
//! Its answers never get newer. Nothing that waits for a change, or that checks a write, may use it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use hyper::body::Body as _;
use kube::client::Body;
use tokio::sync::OnceCell;
use tower::BoxError;

use super::collection::{Collection, CollectionRead};
use super::middleware::{ClientMode, Middleware, is_review, is_stream};
use super::request_path::{query_value, resource_path};
use super::response_cache::{clone_cacheable, request_key};
use crate::cluster::cache::ttl_cache::TtlCache;

/// The most objects of a kind that are read singly. A Rollout with a `workloadRef` needs two.
const MAX_SINGLE_READS: usize = 3;

/// A larger list of pods is read again if it is needed again. Its pages would take more memory than the decoded pods.
const MAX_POD_LIST_BYTES: u64 = 512 << 10;

/// Longer than any command plans.
pub(crate) const LIFETIME: Duration = Duration::from_hours(24);

struct Snapshot {
    middleware: Arc<Middleware>,
    /// For its own lists.
    live: kube::Client,
    answers: TtlCache<String, Response<Body>>,
    /// By their paths.
    collections: Mutex<BTreeMap<String, CollectionState>>,
}

#[derive(Default)]
struct CollectionState {
    reads: BTreeSet<CollectionRead>,
    /// `None` inside if the list has failed.
    listed: Arc<OnceCell<Option<Collection>>>,
}

pub(super) fn client(middleware: Arc<Middleware>, live: kube::Client) -> kube::Client {
    let namespace = live.default_namespace().to_owned();
    let snapshot = Arc::new(Snapshot { middleware, live, answers: TtlCache::default(), collections: Mutex::default() });
    let service = tower::service_fn(move |request| {
        let snapshot = Arc::clone(&snapshot);
        async move { snapshot.answer(request).await }
    });
    kube::Client::new(service, namespace)
}

impl Snapshot {
    async fn answer(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let Some(key) = request_key(&request).filter(|_| is_kept(&request)) else {
            return self.middleware.call(ClientMode::Read, request).await;
        };
        if request.method() == Method::GET
            && let Some(read) = CollectionRead::of(request.uri())
            && let Some(json) = self.look_up(&read).await
        {
            return Ok(Response::builder().header(CONTENT_TYPE, "application/json").body(json.into_bytes().into())?);
        }

        let keep = if resource_path(request.uri().path()) == ["pods"] { clone_if_small } else { clone_cacheable };
        let send = Box::pin(self.middleware.call(ClientMode::Read, request));
        self.answers.get_or_load(key, LIFETIME, keep, send).await
    }

    /// `None` if the server has to answer.
    async fn look_up(&self, read: &CollectionRead) -> Option<String> {
        let listed = self.list_for(read)?;
        listed.get_or_init(|| Collection::list(&self.live, &read.path)).await.as_ref()?.answer(read)
    }

    /// `None` while single reads are cheaper.
    fn list_for(&self, read: &CollectionRead) -> Option<Arc<OnceCell<Option<Collection>>>> {
        let mut collections = self.collections.lock().unwrap_or_else(PoisonError::into_inner);
        let CollectionState { reads, listed } = collections.entry(read.path.clone()).or_default();
        reads.insert(read.clone());
        (reads.len() > MAX_SINGLE_READS || reads.iter().any(CollectionRead::is_whole)).then(|| Arc::clone(listed))
    }
}

fn clone_if_small(response: &Response<Body>) -> Option<Response<Body>> {
    clone_cacheable(response).filter(|copy| copy.body().size_hint().lower() <= MAX_POD_LIST_BYTES)
}

fn is_kept(request: &Request<Body>) -> bool {
    let uri = request.uri();
    if request.method() != Method::GET {
        return is_review(request) || query_value(uri, "dryRun").is_some();
    }
    match resource_path(uri.path())[..] {
        _ if is_stream(request) => false,
        // A subresource may lead to another server, and the list of the node informer must be fresh.
        [_, _, _, ..] | ["nodes"] => false,
        // All pods of a namespace would take too much memory.
        ["pods"] => query_value(uri, "labelSelector").is_some(),
        _ => true,
    }
}
