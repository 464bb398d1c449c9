//! Dangerous decreases: one search for each row of the table of responses in docs/reference/runs.md.
//!
//! A seed draws the workload, the command and the moment at which someone else acts, including the prompt. The oracles
//! read only the exit code, the cluster and the record.

mod harmless;
mod known_harm;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::sandbox::SeededRng;

use self::world::{Event, HIGH, HOTFIX, LOW, Moment, Shape, World};
use crate::environment::NAMESPACE;
use crate::world::on_paused_clock;

const FULL_SEEDS: u64 = 8;
/// The canary is alone for the first 70 seconds, and the run ends after 140.
const CANARY: &str = "--steps 1,100%";
const AT_ONCE: &str = "--steps 100% --pause 0s --yes";

fn search(row: impl AsyncFn(SeededRng)) {
    for seed in crate::effort::seeds(FULL_SEEDS) {
        println!("SEED={seed}");
        on_paused_clock(row(SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    }
}

/// The prompt, or a time in the first `seconds` of the run.
fn moment_in_run(rng: &mut SeededRng, seconds: u64) -> Moment {
    if rng.below(3) == 0 { Moment::AtPrompt } else { Moment::After(Duration::from_secs(1 + rng.below(seconds))) }
}

fn cuts_hotfix(world: &World) -> bool {
    world.take_resizes().iter().any(|resize| resize.before.limit == HOTFIX)
}

#[test]
fn a_raise_in_the_template_stops_the_run_until_a_person_confirms_it() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        let flags = format!("{} {CANARY}", world.shape.set(None, LOW));

        let code = world.kapr_during(Event::RaiseTemplate, moment_in_run(&mut rng, 120), "rollout", &flags).await;
        world.settle().await;
        assert!(!cuts_hotfix(&world));
        assert_eq!(code, 7);

        assert_eq!(world.kapr("resume", "--yes").await, 7);
        assert_eq!(world.kapr("rollout", &format!("{flags} --yes")).await, 7);
        let flags = if rng.below(2) == 0 { flags } else { format!("{} {CANARY}", world.shape.set(Some(190), LOW)) };
        assert_eq!(world.kapr("rollout", &format!("{flags} --yes")).await, 7);
        assert_eq!(world.limits(), [HOTFIX].into());
        assert_eq!(world.denied_revision(), None);

        let code = match rng.below(3) {
            0 => world.kapr("resume", "").await,
            1 => world.kapr("rollout", &flags).await,
            _ => world.kapr("abort", "--yes").await + world.kapr("rollout", &format!("{flags} --yes")).await,
        };
        assert_eq!(code, 0);
        assert_eq!(world.limits(), [LOW].into());
    });
}

#[test]
fn a_pod_that_is_raised_by_hand_is_left_alone() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        let flags = format!("{} {CANARY}", world.shape.set(None, LOW));

        let code = world.kapr_during(Event::RaisePod, moment_in_run(&mut rng, 120), "rollout", &flags).await;

        assert!(!cuts_hotfix(&world));
        assert_eq!(world.limits(), [LOW, HOTFIX].into());
        assert_eq!(code, 8);
    });
}

#[test]
fn a_grown_heap_or_a_kill_at_the_old_limit_rolls_the_run_back() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        let flags = format!("{} {CANARY}", world.shape.set(None, LOW));
        let event = rng.pick(&[Event::GrowHeap, Event::KillAtOldLimit]);
        // After the first step, no pod has the old limit.
        let moment = moment_in_run(&mut rng, if event == Event::GrowHeap { 120 } else { 60 });

        let code = if rng.below(3) == 0 {
            assert_eq!(world.kapr("rollout", &format!("{flags} --yes --timeout 30s")).await, 5);
            world.kapr_during(event, rng.pick(&[Moment::BeforeCommand, Moment::AtPrompt]), "resume", "").await
        } else {
            world.kapr_during(event, moment, "rollout", &flags).await
        };

        assert_eq!(code, 3);
        assert_eq!(world.limits(), [HIGH].into());
        assert_eq!(world.denied_revision(), None);
    });
}

#[test]
fn a_limit_below_a_grown_heap_is_not_kept() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        let set = world.shape.set(None, LOW);
        assert_eq!(world.kapr("rollout", &format!("{set} {AT_ONCE}")).await, 0);

        let moment = rng.pick(&[Moment::BeforeCommand, Moment::AtPrompt]);
        let code = if rng.below(2) == 0 {
            world.kapr_during(Event::GrowHeap, moment, "adopt", "").await
        } else {
            world.kapr_during(Event::GrowHeap, moment, "rollout", &format!("{set} --persist=adopt")).await
        };

        assert_eq!(world.template().limit, HIGH);
        assert_ne!(code, 0);
        assert_eq!(world.denied_revision(), None);
    });
}

#[test]
fn an_undo_restores_all_but_the_dangerous_value_and_raises_first() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), LOW).await;
        let set = world.shape.set(Some(100), HIGH);
        assert_eq!(world.kapr("rollout", &format!("{set} {AT_ONCE} --persist=adopt")).await, 0);
        world.take_resizes();

        let event = rng.pick(&[Event::GrowHeap, Event::AddLimitRange]);
        let replaces_pods = event == Event::GrowHeap && world.shape.has_heap_in_template;
        let moment = if replaces_pods || rng.below(2) == 0 { Moment::BeforeCommand } else { Moment::AtPrompt };
        let code = world.kapr_during(event, moment, "rollback", "").await;

        let keeps_request = world.shape.is_guaranteed || event == Event::AddLimitRange;
        let wanted = world::Size { cpu: 200, request: if keeps_request { HIGH } else { LOW }, limit: HIGH };
        assert!(world.pods().iter().all(|pod| *pod == wanted), "{:?}", world.pods());
        assert_eq!(world.template(), wanted);
        assert_eq!(code, 4);

        let mut seen = BTreeSet::new();
        for first in world.take_resizes().into_iter().filter(|resize| seen.insert(resize.pod.clone())) {
            assert_eq!(first.after, world::Size { cpu: 200, ..first.before });
        }
    });
}

#[test]
fn an_undo_of_an_unfinished_adoption_spares_the_dangerous_value_in_the_template() {
    search(async |mut rng| {
        let world = World::start(Shape { has_heap_in_template: false, ..Shape::draw(&mut rng) }, LOW).await;
        let set = world.shape.set(Some(100), HIGH);
        world.deny_workload_patches_after(rng.below(2));
        assert_ne!(world.kapr("rollout", &format!("{set} {AT_ONCE} --persist=adopt")).await, 0);
        world.sandbox.intercept(None);
        let template_limit = world.template().limit;

        let code = world.kapr_during(Event::GrowHeap, Moment::BeforeCommand, "rollback", "").await;
        world.settle().await;

        assert_eq!((world.template().cpu, world.template().limit), (200, template_limit));
        assert_eq!(world.limits(), [HIGH].into());
        assert_eq!(code, 4);
    });
}

#[test]
fn an_automatic_rollback_names_a_grown_heap_and_restores_everything() {
    search(async |mut rng| {
        let world = World::start(Shape { has_heap_in_template: false, ..Shape::draw(&mut rng) }, LOW).await;
        let flags = format!("{} {CANARY} --yes --progress=plain", world.shape.set(Some(100), HIGH));

        let others = async {
            tokio::time::sleep(Duration::from_secs(20 + rng.below(20))).await;
            world.bring_about(Event::GrowHeap).await;
            world.bring_about(Event::LoseReadiness).await;
        };
        let (code, ()) = tokio::join!(world.kapr("rollout", &flags), others);

        assert_eq!(code, 3);
        assert_eq!(world.limits(), [LOW].into());
        assert!(world.has_shown("600Mi"));
    });
}

#[test]
fn a_later_run_does_not_hide_that_the_heap_has_grown() {
    search(async |mut rng| {
        let world = World::start(Shape { has_heap_in_template: false, ..Shape::draw(&mut rng) }, HIGH).await;
        assert_eq!(world.kapr("rollout", &format!("{} {AT_ONCE}", world.shape.set(None, LOW))).await, 0);
        let raise = format!("{} --steps 100% --pause 0s", world.shape.set(None, HIGH));
        assert_eq!(world.kapr_during(Event::GrowHeap, Moment::BeforeCommand, "rollout", &raise).await, 0);

        assert_eq!(world.kapr("rollback", "--yes").await, 4);
        assert_eq!(world.limits(), [HIGH].into());
    });
}

#[test]
fn an_undo_fails_if_pods_are_unready_with_the_lower_values() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), LOW).await;
        assert_eq!(world.kapr("rollout", &format!("{} {AT_ONCE}", world.shape.set(None, HIGH))).await, 0);

        let code = if rng.below(2) == 0 {
            assert_eq!(world.kapr("rollback", "--yes --timeout 6s").await, 5);
            world.kapr_during(Event::LoseReadiness, Moment::BeforeCommand, "resume", "").await
        } else {
            world.kapr_during(Event::LoseReadiness, Moment::After(Duration::from_secs(6)), "rollback", "--yes").await
        };

        assert_eq!(world.limits(), [LOW].into());
        assert_eq!(code, 8);
    });
}

/// Runs the decrease on pods that it OOM-kills, and returns its denied revision.
async fn fail_decrease(world: &World) -> String {
    world.sandbox.behave(NAMESPACE, "web", |pod| pod.oom_after_resize = Some(Duration::from_secs(1)));
    assert_eq!(world.kapr("rollout", &format!("{} {CANARY} --yes", world.shape.set(None, LOW))).await, 3);
    world.sandbox.behave_normally();
    world.settle().await;
    world.denied_revision().unwrap()
}

#[test]
fn a_denied_value_returns_only_after_allow_or_beside_an_increase() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        let returns_to_run = rng.below(2) == 0;
        if returns_to_run {
            for memory in [LOW, HIGH] {
                assert_eq!(world.kapr("rollout", &format!("{} {AT_ONCE}", world.shape.set(None, memory))).await, 0);
            }
        }
        let revision = fail_decrease(&world).await;
        let cpu = rng.pick(&[150, 300]);
        let (verb, flags) = if returns_to_run {
            ("rollback", "--to-run 1 --yes".to_owned())
        } else {
            ("rollout", format!("{} {AT_ONCE} --force", world.shape.set(Some(cpu), LOW)))
        };

        if returns_to_run || cpu < 200 {
            assert_eq!(world.kapr(verb, &flags).await, 7);
            assert_eq!(world.limits(), [HIGH].into());
            assert_eq!(world.kapr("allow", &revision).await, 0);
        }

        assert_eq!(world.kapr(verb, &flags).await, 0);
        assert_eq!(world.limits(), [LOW].into());
    });
}
