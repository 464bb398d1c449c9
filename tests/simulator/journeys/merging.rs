//! What `adopt --from git` merges is what was tested, although the remote, the cluster and the files have other parts.

use insta::assert_snapshot;
use rstest::rstest;

use super::cluster::{CPU, deployment, web};
use super::journey::Journey;

const ADOPT: &str = "adopt --from git --hold-timeout=10s --yes --";

async fn validated_branch() -> Journey {
    let mut journey = Journey::on_branch().await;
    journey.json("rollout --from git --yes").await;
    journey
}

impl Journey {
    /// Pushes a commit that the clone then knows nothing about.
    fn edit_on_forge(&mut self, branch: &str, file: &str, from: &str, to: &str) {
        let known = self.shop.git(&format!("rev-parse origin/{branch}"));
        self.shop.git(&format!("switch --detach origin/{branch}"));
        self.edit(file, from, to);
        self.shop.git("commit --all -m Edit");
        self.shop.git(&format!("push origin HEAD:{branch}"));
        self.shop.git(&format!("update-ref refs/remotes/origin/{branch} {known}"));
        self.shop.git("switch resize");
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_was_changed_on_the_forge_is_not_merged() {
    let mut journey = validated_branch().await;
    journey.edit_on_forge("resize", "web.yaml", "cpu: 50m", "cpu: 5m");
    let refs = journey.shop.git("for-each-ref");

    journey.kapr(&format!("{ADOPT} ./deploy"), 7).await;
    assert_eq!((journey.deploys(), journey.shop.git("for-each-ref")), (0, refs));
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_update_of_the_branch_is_merged_although_it_brings_values_of_main() {
    let mut journey = validated_branch().await;
    journey.edit_on_forge("main", "api.yaml", "cpu: 100m", "cpu: 200m");
    journey.edit_on_forge("resize", "web.yaml", "team: shop", "team: shop, tier: front");

    journey.kapr(&format!("{ADOPT} false"), 1).await;
    journey.kapr(&format!("{ADOPT} ./deploy"), 0).await;
    assert_eq!(journey.template("web", CPU), "50m");
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_remote_does_not_stop_the_merge() {
    let mut journey = validated_branch().await;
    journey.git("remote set-url origin ../absent.git");

    journey.kapr(&format!("{ADOPT} ./deploy"), 0).await;
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_merged_branch_without_an_owner_gets_the_command_that_holds() {
    let mut journey = validated_branch().await;
    journey.git("push ../remote.git HEAD:main");

    journey.kapr(&format!("{ADOPT} false"), 1).await;
    assert_snapshot!(journey.transcript());
}

fn application(name: &str, url: &str) -> String {
    format!(
        "{{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {{name: {name}, namespace: argocd}}, spec: {{
          source: {{repoURL: '{url}', path: ., targetRevision: main}}, destination: {{namespace: shop}}}}}}"
    )
}

/// The Application `web` syncs `own_url`, and another one syncs `other_url`. The clone's remote is `../remote.git`.
#[rstest]
#[case::this_repository("../remote.git", "https://example.com/team/other", true)]
#[case::only_a_mirror("https://example.com/cache/shop", "https://example.com/team/other", true)]
#[case::only_the_upstream_of_a_fork("https://example.com/team/remote", "https://example.com/team/other", true)]
#[case::another_repository("https://example.com/team/other", "../remote.git", false)]
#[case::the_same_last_segment("https://example.com/team/remote", "../remote.git", false)]
#[tokio::test(start_paused = true)]
async fn only_a_better_match_makes_a_workload_foreign(
    #[case] own_url: &str,
    #[case] other_url: &str,
    #[case] is_own: bool,
) {
    let tracked = "namespace: shop, annotations: {argocd.argoproj.io/tracking-id: 'web:apps/Deployment:shop/web'},";
    let mut journey = Journey::on_branch().await;
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: argocd}}".to_owned();
    let objects = [
        namespace,
        application("web", own_url),
        application("other", other_url),
        web().replace("namespace: shop,", tracked),
    ];
    journey.apply("Argo CD deploys web.", &objects.join("\n---\n")).await;

    journey.kapr("rollout --from git --yes", 0).await;
    assert_eq!(journey.pods("web", CPU), [if is_own { "50m" } else { "100m" }; 3]);
}

async fn with_template_file() -> Journey {
    let mut journey = Journey::in_clone(&[web(), deployment("api", 1)]).await;
    journey.git("mv web.yaml web.tmpl");
    journey.write("pool.tf", "resource \"pool\" \"main\" {\n  cpu = \"100m\"\n}\n");
    journey.push_all();
    journey.git("switch -c resize");
    journey
}

#[tokio::test(start_paused = true)]
async fn a_manifest_with_another_extension_takes_the_whole_loop() {
    let mut journey = with_template_file().await;
    journey.recommend(&["web requests.cpu=50m"]);
    journey.kapr(&format!("commit -f shop.yaml --file {}/web.tmpl --yes", journey.directory.display()), 0).await;
    journey.git("push origin HEAD");
    journey.kapr("adopt --from git --require-canary --yes -- true", 7).await;

    journey.json("rollout --from git --yes").await;
    assert_eq!(journey.pods("web", CPU), ["50m"; 3]);
    journey.json("rollback deployment/web --yes").await;
    journey.kapr("commit --from git --yes", 0).await;
    assert_eq!(journey.read("web.tmpl"), web());

    journey.git("switch main");
    journey.edit("web.tmpl", "memory: 64Mi", "memory: 60Mi");
    journey.push_all();
    journey.git("switch -c revert");
    journey.kapr("commit --revert HEAD --yes", 0).await;
    assert_eq!(journey.read("web.tmpl"), web());
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_changed_file_that_is_no_manifest_only_gets_a_warning() {
    let mut journey = with_template_file().await;
    journey.edit("pool.tf", "100m", "50m");
    journey.push_all();

    journey.kapr("adopt --from git --require-canary --yes -- true", 0).await;
    assert_eq!(journey.deploys(), 1);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn no_deploy_command_is_printed_for_an_image_that_a_pipeline_sets() {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.apply("The pipeline deploys a release.", &web().replace("app:1", "app:7")).await;
    journey.json("rollout deployment/web --requests cpu=50m --yes").await;

    journey.kapr("commit deployment/web --yes", 0).await;
    journey.decline("adopt deployment/web -- ./deploy", 0).await;
    assert_snapshot!(journey.transcript());
}
