//! The nearest harmless situation for each refusal of a dangerous decrease.

use super::world::{Event, HIGH, LOW, Moment, Shape, World};
use super::{AT_ONCE, CANARY, fail_decrease, search};

#[test]
fn a_raise_of_another_value_in_the_template_does_not_stop_the_run() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        let flags = format!("{} {CANARY}", world.shape.set(None, LOW));
        assert_eq!(world.kapr("rollout", &format!("{flags} --yes --timeout 30s")).await, 5);

        let (verb, flags) = if rng.below(2) == 0 { ("resume", "") } else { ("rollout", flags.as_str()) };
        assert_eq!(world.kapr_during(Event::RaiseCpuInTemplate, Moment::BeforeCommand, verb, flags).await, 0);
        assert_eq!(world.limits(), [LOW].into());
    });
}

#[test]
fn an_amount_above_the_failed_one_is_rolled_out() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), HIGH).await;
        fail_decrease(&world).await;

        let set = world.shape.set(Some(150), LOW + 50);
        assert_eq!(world.kapr("rollout", &format!("{set} {AT_ONCE}")).await, 0);
        assert_eq!(world.limits(), [LOW + 50].into());
    });
}

#[test]
fn an_undo_lowers_a_limit_that_the_heap_and_admission_still_allow() {
    search(async |mut rng| {
        let world = World::start(Shape::draw(&mut rng), LOW).await;
        let set = world.shape.set(Some(100), HIGH);
        assert_eq!(world.kapr("rollout", &format!("{set} {AT_ONCE} --persist=adopt")).await, 0);

        let event = rng.pick(&[Event::GrowHeapWithinLimit, Event::AddLowLimitRange]);
        assert_eq!(world.kapr_during(event, Moment::BeforeCommand, "rollback", "").await, 0);
        assert_eq!((world.limits(), world.template().limit), ([LOW].into(), LOW));
    });
}

#[test]
fn a_limit_that_the_grown_heap_still_fits_is_kept() {
    search(async |mut rng| {
        let world = World::start(Shape { has_heap_in_template: false, ..Shape::draw(&mut rng) }, HIGH).await;
        let set = world.shape.set(None, LOW);
        assert_eq!(world.kapr("rollout", &format!("{set} {AT_ONCE}")).await, 0);

        let persist = format!("{set} --persist=adopt");
        let (verb, flags) = if rng.below(2) == 0 { ("adopt", "") } else { ("rollout", persist.as_str()) };
        assert_eq!(world.kapr_during(Event::GrowHeapWithinLimit, Moment::BeforeCommand, verb, flags).await, 0);
        assert_eq!(world.template().limit, LOW);
    });
}
