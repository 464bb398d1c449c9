//! Concurrent requests that share one credential refresh.

use super::*;

fn client_responding_with(status: u16) -> kube::Client {
    let response = move |_: Request<Body>| async move { Response::builder().status(status).body(Body::empty()) };
    kube::Client::new(tower::service_fn(response), "shop")
}

/// A run does not poll its watch while it waits for a record write. A refresh that the watch started must still finish,
/// because the write waits for it.
#[tokio::test(start_paused = true)]
async fn an_unpolled_request_does_not_block_the_refresh() {
    let rebuild: Rebuild =
        Box::new(|| tokio::time::sleep(Duration::from_secs(2)).map(|()| Ok(client_responding_with(200))).boxed());
    let (server, proxy, client, timeout) = (String::new(), None, client_responding_with(401), None);
    let failures = FailureReporter::new(FailureLog::default(), None, String::new());
    let middleware = Middleware::new(server, proxy, client, timeout, Invocation::default(), Some(rebuild), failures);
    let call = || Box::pin(middleware.call(ClientMode::Write, Request::new(Body::empty())));
    let mut first = call();
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut first).await.is_err(), "the refresh is in progress");
    let second = tokio::time::timeout(Duration::from_mins(1), call()).await.expect("the second request completes");
    assert_eq!([second.unwrap().status(), first.await.unwrap().status()], [StatusCode::OK; 2]);
}
