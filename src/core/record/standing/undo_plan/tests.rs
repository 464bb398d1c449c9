//! Three pods, whose CPU request starts at 1000m. The last run is adopted, and then undone.

use proptest::prelude::*;
use rstest::rstest;
use serde_json::json;

use super::*;
use crate::core::model::pod::resize::reports_values;
use crate::core::model::resources::ResourceKey;
use crate::core::record::journal::Run;
use crate::core::record::standing::WorkloadFacts;
use crate::core::record::standing::timeline::story::{Story, slot};

const TRIED: u64 = 7;

struct Undone {
    run: Run,
    plan: UndoPlan,
    /// The template before the adoption of the run, and after it.
    previous: ContainerResources,
    adopted: ContainerResources,
}

impl Undone {
    fn after(mut story: Story) -> Self {
        story.apply("run", TRIED);
        let run = story.record.run.clone().unwrap();
        let plan = WorkloadFacts::without_pods(&story.workload, &story.record).undo_plan(&run);

        let previous = story.workload.template;
        let adopted = previous.settings().chain(run.started.target.settings()).collect();
        Self { run, plan, previous, adopted }
    }

    fn adoption(&self) -> Adoption {
        let block = |values: &ContainerResources| json!({"app": ResourceBlock::default().with_values(&values["app"])});
        serde_json::from_value(json!({"want": block(&self.adopted), "had": block(&self.previous), "rest": ""})).unwrap()
    }

    /// What the adopted template, a manifest and a newer pod return to.
    fn requests(&self) -> [Option<u64>; 3] {
        let request = slot(ResourceKey::RequestsCpu);
        [
            self.plan.apply_to_adoption(self.adoption()).previous["app"].value(request.key),
            self.plan.apply(&self.adopted).amount(&request),
            self.plan.for_new_pod(&request).and_then(|row| row.old),
        ]
    }
}

#[rstest]
#[case::as_created("", 1000)]
#[case::validated("run 400", 400)]
#[case::raised_by_hand("resize 1500", 1500)]
#[case::raised_by_hand_after_a_run("run 400, resize 600", 600)]
#[case::one_pod_raised_by_hand("run 400, resize-one 600", 400)]
#[case::one_pod_replaced("run 400, replace-one", 400)]
#[case::one_pod_lowered_by_hand("resize-one 600", 1000)]
#[case::lowered_by_an_aborted_run("abort 400", 1000)]
#[case::raised_by_an_aborted_run("abort 1500", 1500)]
#[case::restored_from_a_release("release 400, rollback", 1000)]
fn every_destination_returns_to_one_amount(#[case] events: &str, #[case] old: u64) {
    assert_eq!(Undone::after(Story::with_pods(3, events)).requests(), [Some(old); 3]);
}

#[test]
fn an_amount_of_someone_else_stays() {
    let Undone { plan, mut adopted, .. } = Undone::after(Story::of(""));
    adopted.set(Setting { slot: slot(ResourceKey::RequestsCpu), amount: 300 });

    assert_eq!(plan.apply(&adopted), ContainerResources::new());
}

const VERBS: &[&str] = &[
    "run",
    "adopt",
    "branch",
    "fail",
    "memory",
    "rollback",
    "release",
    "merge",
    "resize",
    "resize-one",
    "replace-one",
];

/// No two events have the same amount.
fn any_story() -> impl Strategy<Value = Vec<(&'static str, u64)>> {
    prop::collection::vec((prop::sample::select(VERBS), 1..=20_u64), 0..12)
}

fn story_of(events: &[(&str, u64)]) -> Story {
    let mut story = Story::with_pods(3, "");
    for (number, (verb, size)) in (1..).zip(events) {
        // The story cannot tell a replaced pod from the one before it.
        let undo = story.undo();
        let is_on_pods = undo
            .change
            .as_ref()
            .is_some_and(|change| story.pods().iter().all(|pod| reports_values(pod, &change.new_values())));
        if *verb != "rollback" || (undo.can_roll_back() && is_on_pods) {
            story.apply(verb, size * 100 + number);
        }
    }
    story
}

proptest! {
    #[test]
    fn applying_a_plan_twice_changes_nothing_more(events in any_story()) {
        let Undone { plan, adopted, .. } = Undone::after(story_of(&events));
        let restored = adopted.settings().chain(plan.apply(&adopted).settings()).collect();

        prop_assert_ne!(&restored, &adopted);
        prop_assert_eq!(plan.apply(&restored), ContainerResources::new());
    }

    #[test]
    fn a_new_pod_gets_the_values_of_a_restored_pod(events in any_story()) {
        let undone = Undone::after(story_of(&events));
        let baselines = undone.run.distinct_baselines();
        let olds = baselines.iter().map(|baseline| baseline.amount(&slot(ResourceKey::RequestsCpu)));

        if let [old] = Vec::from_iter(olds.collect::<BTreeSet<_>>())[..] {
            prop_assert_eq!(undone.requests(), [old; 3]);
        }
    }
}
