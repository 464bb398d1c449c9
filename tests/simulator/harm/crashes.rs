//! A raise for a container that keeps exiting, as a JVM does whose heap is too small.

use std::time::Duration;

use rstest::rstest;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::world::{Shop, World};

const LIFE: Duration = Duration::from_secs(25);

impl Cluster {
    fn first_pod(&self) -> Value {
        self.sandbox.view().list("pods", NAMESPACE)[0].clone()
    }

    /// Ends this many processes of the first pod, each after its [`LIFE`].
    async fn crash(&self, processes: usize) {
        for _ in 0..processes {
            while self.first_pod()["status"]["containerStatuses"][0]["ready"] != true {
                sleep(Duration::from_secs(1)).await;
            }
            sleep(LIFE).await;
            self.sandbox.crash(NAMESPACE, text(&self.first_pod()["metadata"]["name"]));
        }
    }

    /// Its first pod has exited twice, and has just started again.
    async fn restarting(replicas: usize) -> Self {
        let cluster = Self::web(replicas).await;
        cluster.crash(2).await;
        sleep(Duration::from_secs(12)).await;
        cluster
    }
}

/// The first of the `exits` is that of the process from before the resize.
#[rstest]
#[case::the_raise_helps_at_once(1, "limits.memory=2Gi", 0, 0, "2Gi")]
#[case::the_old_process_exits(1, "limits.memory=2Gi", 1, 0, "2Gi")]
#[case::the_new_process_exits_too(1, "limits.memory=2Gi", 2, 8, "2Gi")]
#[case::in_a_canary_step(1, "limits.memory=2Gi --steps 1", 2, 8, "2Gi")]
#[case::under_an_analysis(1, "limits.memory=2Gi --analyze auto", 1, 0, "2Gi")]
#[case::beside_healthy_pods(4, "limits.memory=2Gi --pause 1m", 1, 0, "2Gi")]
#[case::beside_a_decrease(1, "limits.memory=2Gi,limits.cpu=350m", 1, 3, "1Gi")]
#[tokio::test(start_paused = true)]
async fn only_a_process_that_started_with_the_raise_is_judged(
    #[case] replicas: usize,
    #[case] flags: &str,
    #[case] exits: usize,
    #[case] expected: u8,
    #[case] limit: &str,
) {
    let cluster = Cluster::restarting(replicas).await;
    let line = format!("rollout deployment/web --set {flags} --yes -o json");
    let ((exit_code, output), ()) = tokio::join!(cluster.run(&line), cluster.crash(exits));

    assert_eq!(exit_code, expected, "{output:?}");
    assert_eq!(cluster.first_pod()["spec"]["containers"][0]["resources"]["limits"]["memory"], limit);
    let result = serde_json::from_str::<Value>(output.stdout.lines().last().unwrap()).unwrap();
    let next = items(&result["next"]).iter().map(text).collect::<Vec<_>>();
    assert_eq!(next[0].starts_with("kubectl logs"), expected == 8, "{result}");
    if expected == 8 {
        let keep = format!("{} --yes", next[1].trim_start_matches("kubectl kapr "));
        assert_eq!((keep.split(' ').next(), cluster.run(&keep).await.0), (Some("adopt"), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_that_has_recovered_delays_no_raise() {
    let cluster = Cluster::restarting(1).await;
    sleep(Duration::from_hours(1)).await;

    let start = Instant::now();
    let (exit_code, output) = cluster.run("rollout deployment/web --set limits.memory=2Gi --yes").await;
    assert!(exit_code == 0 && start.elapsed() < LIFE, "{:?}: {output:?}", start.elapsed());
}

/// One pod has had an exit, which excuses only the old process of a pod that has been stable since.
#[rstest]
#[case::long_ago(Duration::from_hours(20), 0)]
#[case::in_another_pod(Duration::from_mins(1), 3)]
#[tokio::test(start_paused = true)]
async fn a_harmful_raise_stops_at_a_stable_canary(#[case] since_exit: Duration, #[case] exited: usize) {
    let cluster = Cluster::web(4).await;
    let (_, plan) = cluster.run("plan deployment/web --set limits.memory=2Gi -o json").await;
    let plan = serde_json::from_str::<Value>(&plan.stdout).unwrap();
    let order = items(&plan["pods"]).iter().map(|pod| text(&pod["name"])).collect::<Vec<_>>();
    cluster.sandbox.crash(NAMESPACE, order[exited]);
    sleep(since_exit).await;

    let harm = async {
        for _ in 0..2 {
            sleep(Duration::from_secs(15)).await;
            cluster.sandbox.crash(NAMESPACE, order[0]);
        }
    };
    let rollout = cluster.run("rollout deployment/web --set limits.memory=2Gi --pause 1m --yes");
    let ((exit_code, output), ()) = tokio::join!(rollout, harm);

    let view = cluster.sandbox.view();
    let pods = view.list("pods", NAMESPACE);
    let raised = pods.iter().filter(|pod| pod["spec"]["containers"][0]["resources"]["limits"]["memory"] == "2Gi");
    assert_eq!((exit_code, raised.count()), (3, 0), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_not_succeed_while_the_crashes_go_on() {
    let cluster = Cluster::restarting(1).await;
    for _ in 0..2 {
        let rollout = cluster.run("rollout deployment/web --set limits.memory=2Gi --yes");
        let ((exit_code, output), ()) = tokio::join!(rollout, cluster.crash(2));
        assert_eq!(exit_code, 8, "{output:?}");
        while cluster.first_pod()["status"]["containerStatuses"][0]["ready"] != true {
            sleep(Duration::from_secs(1)).await;
        }
    }
}

const CPU_LIMITED: &str = "requests.cpu=300m,requests.memory=64Mi,limits.cpu=500m,limits.memory=256Mi";

/// The first of four pods in the order of a run has exited twice, and has just started again.
async fn with_a_suspect_canary() -> Shop {
    let shop = World::new().deployment("web", 4, CPU_LIMITED).start().await;
    let plan = shop.document("plan deployment/web --set limits.cpu=2").await;
    for _ in 0..2 {
        shop.sandbox.crash(NAMESPACE, text(&plan["pods"][0]["name"]));
        sleep(LIFE).await;
    }
    shop
}

#[tokio::test(start_paused = true)]
async fn a_ready_pod_that_stays_down_gets_no_substitute() {
    let shop = with_a_suspect_canary().await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.crash_after_resize = Some(Duration::from_secs(3)));

    let rollout = "rollout deployment/web --set limits.cpu=2 --yes";
    let mut screens = vec![shop.screen(&format!("{rollout} --persist=adopt --progress=plain"), 8).await];
    assert_eq!(shop.pod_values("web").iter().filter(|values| *values == CPU_LIMITED).count(), 3);
    screens.push(shop.screen("status deployment/web", 0).await);
    screens.push(shop.screen("adopt deployment/web --yes", 7).await);

    // The user can still try a healthy pod.
    shop.sandbox.behave_normally();
    screens.push(shop.any_screen(rollout).await.1);
    assert_eq!(shop.pod_values("web"), [CPU_LIMITED.replace("500m", "2").as_str(); 4]);
    insta::assert_snapshot!(screens.join("\n"));
}

#[rstest]
#[case::only_the_resized_pod(false, 1)]
#[case::also_a_pod_at_the_old_limit(true, 4)]
#[tokio::test(start_paused = true)]
async fn oom_kills_beside_a_higher_cpu_limit_are_urgent_only_at_the_old_limit(
    #[case] kills_other_pod: bool,
    #[case] raised: usize,
) {
    let shop = World::new().deployment("web", 4, CPU_LIMITED).start().await;
    let plan = shop.document("plan deployment/web --set limits.cpu=2").await;
    let [first, second] = [0, 1].map(|index| text(&plan["pods"][index]["name"]));
    let kills = async {
        sleep(Duration::from_secs(8)).await;
        shop.sandbox.oom_kill(NAMESPACE, first);
        if kills_other_pod {
            shop.sandbox.oom_kill(NAMESPACE, second);
        }
    };

    let rollout = shop.kapr("rollout deployment/web --set limits.cpu=2,limits.memory=300Mi --yes");
    tokio::join!(rollout, kills).0.exits_with(8);
    assert_eq!(shop.pod_values("web").iter().filter(|values| *values != CPU_LIMITED).count(), raised);
}

/// Every pod has exited twice, and has been stable for longer than those processes lived.
#[tokio::test(start_paused = true)]
async fn pods_that_have_outlived_their_last_process_are_spared() {
    let shop = World::new().deployment("web", 4, CPU_LIMITED).start().await;
    for _ in 0..2 {
        shop.pod_names("web").iter().for_each(|pod| shop.sandbox.crash(NAMESPACE, pod));
        sleep(LIFE).await;
    }
    sleep(Duration::from_mins(2)).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.crash_after_resize = Some(Duration::from_secs(3)));

    shop.kapr("rollout deployment/web --set limits.cpu=2 --yes").await.exits_with(8);
    assert_eq!(shop.pod_values("web").iter().filter(|values| *values == CPU_LIMITED).count(), 3);
}

#[rstest]
#[case::the_same_values("300Mi", 3, 1)]
#[case::more_memory("600Mi", 8, 2)]
#[tokio::test(start_paused = true)]
async fn a_retry_does_not_take_its_own_kill_for_an_incident(
    #[case] limit: &str,
    #[case] code: u8,
    #[case] max_raised: usize,
) {
    let shop = World::new().deployment("web", 4, CPU_LIMITED).start().await;
    let kills = async {
        loop {
            sleep(Duration::from_secs(4)).await;
            let pods = std::iter::zip(shop.pod_names("web"), shop.pod_values("web"));
            pods.filter(|(_, values)| values != CPU_LIMITED)
                .for_each(|(pod, _)| shop.sandbox.oom_kill(NAMESPACE, &pod));
        }
    };
    let attempts = async {
        shop.kapr("rollout deployment/web --set limits.cpu=2,limits.memory=300Mi --yes").await.exits_with(8);
        let retry = format!("rollout deployment/web --set limits.cpu=2,limits.memory={limit} --yes --timeout 4m");
        shop.kapr(&retry).await.exits_with(code);
    };

    tokio::select! { () = attempts => {}, () = kills => {} }
    assert!(shop.pod_values("web").iter().filter(|values| *values != CPU_LIMITED).count() <= max_raised);
}
