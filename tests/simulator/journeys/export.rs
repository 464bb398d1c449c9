//! `export` of several recommendations, for a pipeline of the user.

use insta::assert_snapshot;

use super::cluster::web;
use super::journey::Journey;

#[tokio::test(start_paused = true)]
async fn patches_are_exported_for_two_namespaces() {
    let mut journey = Journey::start(&[web()]).await;
    journey.recommend(&["web limits.memory=4Gi"]);
    let in_shop = journey.read("shop.yaml");
    journey.note("both.yaml adds 1Gi for web in the namespace staging, and all.yaml has both manifests.");
    journey.write("both.yaml", &(in_shop.replace("shop", "staging").replace("4Gi", "1Gi") + &in_shop));
    let with_sidecar = web().replace("containers:", "containers:\n      - {name: log, image: log}");
    journey.write("all.yaml", &[web().replace("shop", "staging"), with_sidecar].join("---\n"));
    journey.write("base.yaml", &web().replace("namespace: shop, ", ""));

    journey.kapr("export -f shop.yaml --manifest=all.yaml", 0).await;
    journey.kapr("export -f both.yaml --manifest=base.yaml", 2).await;
    journey.kapr("export -f shop.yaml --manifest=web.yaml --format=ssa", 0).await;

    journey.note("The pipeline has no kubeconfig.");
    journey.variables.insert("KUBECONFIG".into(), "missing".into());
    journey.kapr("export -f shop.yaml", 0).await;
    journey.kapr("export -f both.yaml", 0).await;
    journey.kapr("export -f shop.yaml --format=ssa", 0).await;
    journey.kapr("export deploy/web --format=strategic --set=app=requests.cpu=1 --set=proxy=requests.cpu=1", 0).await;
    journey.kapr("export deploy/web --set=log=limits.memory=32Mi --format=helm-values --values-path=logs=a.b", 2).await;

    journey.assert_untouched();
    assert_snapshot!(journey.transcript());
}
