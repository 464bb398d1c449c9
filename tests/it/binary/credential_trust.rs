//! A local file is only sent to a Prometheus that the user has named, whatever a record or a URL says.

use std::time::Duration;

use rstest::rstest;
use wiremock::matchers::{any, path};
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::process::{Cluster, TestDir};

const TOKEN: &str = "dummy-token";

/// A loopback server that serves a recommendation which names the server itself as Prometheus.
async fn server() -> MockServer {
    let server = MockServer::start().await;
    let recommendation = format!(
        "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {{namespace: shop}}\nspec:\n  workload: {{kind: Deployment, name: web}}\n  \
         containers: [{{name: app, requests: {{cpu: 150m}}}}]\n  \
         policy: {{requireHistory: 1h, analysis: {{prometheus: {{url: '{}', bearerTokenFile: token}}}}}}\n",
        server.uri()
    );
    let file = ResponseTemplate::new(200).set_body_string(recommendation);
    Mock::given(path("/web.yaml")).respond_with(file).mount(&server).await;
    Mock::given(any()).respond_with(ResponseTemplate::new(503)).mount(&server).await;
    server
}

async fn has_received_the_token(server: &MockServer) -> bool {
    let requests = server.received_requests().await.unwrap();
    requests.iter().flat_map(|request| request.headers.values()).any(|value| value.to_str().unwrap().contains(TOKEN))
}

#[rstest]
#[case::rollout(&["rollout", "--yes"])]
#[case::fleet(&["rollout", "--yes", "--parallel=2"])]
#[case::plan(&["plan", "--history=1h"])]
#[tokio::test(flavor = "multi_thread")]
async fn a_downloaded_recommendation_cannot_send_a_local_file(#[case] command: &[&str]) {
    let (workdir, server) = (TestDir::new(), server().await);
    let cluster = Cluster::start(&workdir).await;
    workdir.put("token", TOKEN);
    let file_flag = format!("-f={}/web.yaml", server.uri());
    let url_flag = format!("--prometheus-url={}/", server.uri());

    let refused = workdir.run(&[command, &[&file_flag]].concat());
    refused.assert_error(7, &["/token from this machine", &format!("{url_flag} --prometheus-token-file=token")]);
    assert!(!has_received_the_token(&server).await);
    cluster.assert_untouched();

    workdir.run(&[command, &[&file_flag, &url_flag, "--prometheus-token-file=token"]].concat());
    assert!(has_received_the_token(&server).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: an analysis in real time"]
async fn another_user_must_pass_the_credential_flags_to_resume() {
    let (author, admin) = (TestDir::new(), TestDir::new());
    let cluster = Cluster::start(&author).await;
    cluster.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(1));
    admin.put("config", cluster.served.kubeconfig());
    author.put("token", TOKEN);
    admin.put("token", TOKEN);
    let prometheus = format!("http://{}/prometheus", cluster.served.address());
    super::secrets::wait_for_samples(&prometheus).await;
    let url_flag = format!("--prometheus-url={prometheus}");
    let flags = [url_flag.as_str(), "--prometheus-token-file=token"];
    let rollout = ["rollout", "deploy/web", "-n=shop", "--set=requests.cpu=150m", "--yes", "--pause=10m"];
    let analysis = ["--analyze=memory-headroom", "--lookback=4s", "--collection-lag=1s", "--timeout=6s"];
    let started = author.run(&[&rollout[..], &analysis, &flags].concat());
    assert_eq!(started.code, Some(5), "{started:?}");

    let resume = ["resume", "deploy/web", "-n=shop", "--yes", "--timeout=1s"];
    let expected = ["the record of deployment/web would send /", &flags.join(" ")];
    admin.run(&resume).assert_error(7, &expected);
    admin.run(&rollout).assert_error(7, &expected);
    // Neither flag is enough on its own.
    admin.run(&[&resume[..], &flags[..1]].concat()).assert_error(7, &expected);
    admin.run(&[&resume[..], &flags[1..]].concat()).assert_error(7, &expected);
    let fleet = admin.run(&[&resume[..], &["--parallel=2"]].concat());
    assert!(fleet.code != Some(0) && fleet.stdout.contains("refused"), "{fleet:?}");

    // Exit code 5 means that the run resumed and then timed out. A user has to pass the flags only once.
    assert_eq!(author.run(&resume).code, Some(5));
    assert_eq!(admin.run(&[&resume[..], &flags].concat()).code, Some(5));
    assert_eq!(admin.run(&resume).code, Some(5));
}
