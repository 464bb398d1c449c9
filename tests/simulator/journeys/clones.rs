//! What a clone knows of its remote, and of the tool that deploys it.

use insta::assert_snapshot;

use super::cluster::{CPU, under_flux, web};
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn an_undo_starts_in_a_clone_that_is_behind() {
    let mut journey = Journey::in_clone(&[web()]).await;
    journey.recommend(&["web requests.cpu=50m"]);
    journey.kapr("rollout -f shop.yaml --persist=adopt --yes", 0).await;
    journey.push_edit("100m", "50m");
    journey.note("This clone has not seen that push.");
    journey.shop.git("reset --hard HEAD~");
    journey.shop.git("update-ref refs/remotes/origin/main HEAD");
    journey.kapr("rollback deploy/web --yes", 0).await;

    let refs = journey.shop.git("for-each-ref");
    journey.kapr("commit --yes", 7).await;
    journey.kapr("commit deploy/web --yes", 7).await;
    journey.kapr("commit -f shop.yaml --yes", 7).await;
    assert_eq!(journey.shop.git("for-each-ref"), refs);
    journey.git("fetch");
    journey.kapr("commit --offline --yes", 7).await;

    journey.git("pull origin main");
    journey.kapr("commit", 0).await;
    journey.git("push origin main");
    journey.git("remote set-url origin ../missing.git");
    journey.kapr("commit", 0).await;

    assert_eq!(journey.committed_cpu("web"), "100m");
    assert_eq!(journey.pods("web", CPU), ["100m"; 3]);
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_promotion_is_read_at_its_tag() {
    let tracked = "namespace: shop, annotations: {argocd.argoproj.io/tracking-id: 'web:apps/Deployment:shop/web'}";
    let mut journey = Journey::in_clone(&[web().replace("namespace: shop", tracked)]).await;
    let header = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: web}\n";
    journey.note("The Application in owner.yaml deploys prod/ at the tag v1.0.");
    journey.write("owner.yaml", &format!("{header}spec: {{source: {{path: prod, targetRevision: v1.0}}}}\n"));
    journey.write("prod/web.yaml", &journey.read("web.yaml"));
    journey.shop.git("rm web.yaml");
    journey.push_all();
    journey.git("tag v1.0");
    journey.edit("prod/web.yaml", "100m", "50m");
    journey.push_all();

    journey.git("switch -c promote");
    journey.edit("owner.yaml", "v1.0", "v2.0");
    journey.write("notes.md", "Promoted\n");
    journey.push_all();
    journey.kapr("adopt --from git --yes -- true", 7).await;
    journey.kapr("adopt --from git --yes --force -- true", 0).await;
    journey.kapr("plan --from git --require-canary", 7).await;

    journey.git("tag v2.0 main");
    journey.kapr("plan --from git --exit-code", 10).await;
    journey.kapr("adopt --from git --yes -- true", 7).await;

    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}

#[tokio::test(start_paused = true)]
async fn a_commit_cannot_be_verified_without_its_kustomization() {
    let mut journey = Journey::in_clone(&[under_flux(&web())]).await;
    journey.kapr("rollout deploy/web --requests=cpu=150m --yes", 0).await;
    journey.git("remote set-url origin git@github.example:acme/shop.git");
    journey.git("switch -c resize");
    journey.kapr("commit deploy/web --offline --strict --yes", 7).await;
    journey.kapr("commit deploy/web --offline", 0).await;
    journey.show_last_commit();
    journey.kapr("status deploy/web", 0).await;

    journey.apply("Flux deploys the commit.", &journey.read("web.yaml")).await;
    journey.kapr("status deploy/web", 0).await;

    assert_eq!(journey.pods("web", CPU), ["150m"; 3]);
    assert_snapshot!(journey.transcript());
}
