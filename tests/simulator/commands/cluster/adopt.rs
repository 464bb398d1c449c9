//! `adopt … -- COMMAND`: when the command runs, and what is printed around it.

use super::{QUICK, VALUES, has_deployed, roll_out, scale, web, web_of_flux, with_deploy_command};
use crate::world::process::SIGINT;

/// The new pod of `web` becomes unready with the values, so `api` is not held and the command is not run.
#[tokio::test(start_paused = true)]
async fn several_workloads_end_with_one_summary() {
    let shop = web(1).deployment("api", 1, VALUES).start().await;
    for name in ["web", "api"] {
        shop.kapr(&format!("rollout deploy/{name} --requests cpu=150m --resize-timeout=10s {QUICK}")).await.succeeds();
    }
    scale(&shop, "web", 2).await;
    shop.sandbox.behave("shop", "web", |behavior| behavior.unready_after_resize = true);

    let output = with_deploy_command(&shop, "adopt deploy/api deploy/web -n shop --yes").await.exits_with(8);
    assert!(!has_deployed(&shop));
    let summary = "WORKLOAD        OUTCOME\ndeployment/api  not tried\ndeployment/web  not adopted\n  the workload is released\n\n\
                   ✖ 0 of 2 workloads done\nto continue   kubectl kapr adopt deploy/api deploy/web --progress=quiet -n shop --yes -- COMMAND\n";
    assert!(output.stdout.ends_with(summary), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn a_field_manager_that_flux_reverts_gets_a_warning() {
    let shop = web_of_flux().start().await;
    roll_out(&shop, "--requests cpu=150m").await.succeeds();

    let warning = "Warning: Flux reverts what field manager \"kubectl-mine\" writes to deployment/web";
    for (manager, is_warned) in [("kubectl-mine", true), ("kubectl-kapr", false), ("mine", false)] {
        let line = format!("adopt deploy/web --yes --hold-timeout=1s --field-manager {manager}");
        // The command deploys nothing, so the hold times out.
        let output = with_deploy_command(&shop, &line).await.exits_with(5);
        assert_eq!(output.stderr.contains(warning), is_warned, "{output:?}");
    }
}

/// Deploying to a workload that another process has paused would replace its pods.
#[tokio::test(start_paused = true)]
async fn the_deploy_command_runs_only_if_adopt_paused_the_workload() {
    let shop = web(1).start().await;
    roll_out(&shop, "--requests cpu=150m").await.succeeds();
    let mut holder = shop.spawn("adopt deploy/web --yes --hold");
    holder
        .during(shop.until("web is held", |view| view.list("deployments", "shop")[0]["spec"]["paused"] == true))
        .await;

    let blocked = holder.during(with_deploy_command(&shop, "adopt deploy/web --yes")).await;
    assert!(blocked.code != 0 && !has_deployed(&shop), "{:?}", blocked.output);

    holder.stop(SIGINT).await.exits_with(130);
    assert_ne!(shop.get("deployments", "web")["spec"]["paused"], true);

    // The command deploys nothing, so the hold times out.
    with_deploy_command(&shop, "adopt deploy/web --yes --hold-timeout=2s").await.exits_with(5);
    assert!(has_deployed(&shop));
}
