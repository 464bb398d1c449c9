//! `commit -f` for two workloads that take their CPU request from one key of a chart.

use rstest::rstest;

use super::process::{Cluster, CommandOutput, TestDir};
use super::repository::{Tree, commit, manifest, validated_cluster};

const APPLICATION: &str = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: shop}\nspec:\n  \
                           destination: {namespace: shop}\n  source: {repoURL: 'https://git.invalid/shop', path: chart}\n";

/// `api` and `web` have 100m in their templates, and have validated 150m.
struct Shop {
    workdir: TestDir,
    tree: Tree,
    _cluster: Cluster,
}

impl Shop {
    async fn start(web: &str) -> Self {
        let workdir = TestDir::new();
        let cluster = validated_cluster(&workdir, &["api".to_owned(), "web".to_owned()]).await;
        for name in ["api", "web"] {
            let id = format!("shop:apps/Deployment:shop/{name}");
            let patch = serde_json::json!({"metadata": {"annotations": {"argocd.argoproj.io/tracking-id": id}}});
            let path = format!("/apis/apps/v1/namespaces/shop/deployments/{name}");
            let body = patch.to_string().into();
            cluster.sandbox.request("PATCH", &path, "application/merge-patch+json", body).await.unwrap();
        }

        let files = [
            ("application.yaml", APPLICATION),
            ("chart/Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n"),
            ("chart/values.yaml", "cpu: 100m\n"),
            ("chart/templates/api.yaml", &template("api")),
            ("chart/templates/web.yaml", web),
        ];
        let tree = Tree::new(&workdir, "shop", &files);
        tree.git(&["remote", "add", "origin", "https://git.invalid/shop"]);
        tree.git(&["switch", "--quiet", "--create", "resize"]);
        Self { workdir, tree, _cluster: cluster }
    }

    /// Each word of `proposals` is `NAME=CPU`.
    fn propose(&self, proposals: &str) -> CommandOutput {
        let documents = proposals.split(' ').filter_map(|word| word.split_once('=')).map(|(name, cpu)| {
            format!(
                "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: {name}}}\n  \
                 containers: [{{name: app, requests: {{cpu: {cpu}}}}}]\n"
            )
        });
        let file = self.workdir.dir.path().join(format!("{}.yaml", &proposals[..3]));
        std::fs::write(&file, documents.collect::<String>()).unwrap();
        commit(&self.workdir, &self.tree.root, &["-f", file.to_str().unwrap(), "--offline", "--yes"])
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs helm"]
async fn an_increase_also_goes_to_a_sidecar_that_shares_the_key() {
    let resources = "resources: {requests: {cpu: {{ .Values.cpu }} } }";
    let web = format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web}}\nspec:\n  template:\n    spec:\n      containers:\n      \
         - {{name: app, {resources} }}\n      - {{name: log, {resources} }}\n"
    );
    let shop = Shop::start(&web).await;
    let done = shop.propose("web=300m");
    assert_eq!(shop.tree.text("chart/values.yaml"), "cpu: 300m\n", "{done:?}");
}

fn template(name: &str) -> String {
    manifest(name).replace("100m # measured", "{{ .Values.cpu }}")
}

#[rstest]
#[case::the_higher_proposal(&["api=80m web=300m"], "300m")]
#[case::a_validated_amount(&["api=120m"], "150m")]
#[case::an_earlier_commit(&["web=900m", "api=200m"], "900m")]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs helm"]
async fn the_key_gets_the_highest_amount_that_any_workload_needs(#[case] files: &[&str], #[case] want: &str) {
    let shop = Shop::start(&template("web")).await;
    for proposals in files {
        let done = shop.propose(proposals);
        assert_eq!(done.code, Some(0), "{done:?}");
    }
    assert_eq!(shop.tree.text("chart/values.yaml"), format!("cpu: {want}\n"));
    assert_eq!(shop.tree.commits(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs helm"]
async fn a_request_above_the_limit_of_the_other_workload_is_refused() {
    let limited = template("web").replace("resources:\n", "resources:\n          limits: {cpu: 200m}\n");
    let shop = Shop::start(&limited).await;
    let refused = shop.propose("api=300m");
    assert_eq!(refused.code, Some(7), "{refused:?}");
    assert!(refused.stderr.contains("more than its limit"), "{refused:?}");
    assert_eq!(shop.tree.commits(), 1);
}
