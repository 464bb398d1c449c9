//! Random stories of up to 40 runs, rollbacks and releases.

use proptest::prelude::*;

use super::story::{Story, slot};
use super::*;
use crate::core::record::journal::Record;
use crate::core::record::standing::{Standing, WorkloadFacts};

const VERBS: &[&str] = &[
    "run",
    "adopt",
    "branch",
    "branch",
    "fail",
    "fail-branch",
    "memory",
    "rollback",
    "rollback",
    "release",
    "merge",
    "days",
];

fn any_events() -> impl Strategy<Value = Vec<(&'static str, u64)>> {
    prop::collection::vec((prop::sample::select(VERBS), 1..=12_u64), 0..40)
}

fn story_of(events: &[(&str, u64)]) -> Story {
    let mut story = Story::of("adopt 900");
    let mut can_roll_back = true;
    for (verb, size) in events.iter().copied() {
        // A release of the template's own amount changes no revision's resources.
        if (verb == "rollback" && !can_roll_back) || (verb == "release" && size * 100 == story.in_template()) {
            continue;
        }
        story.apply(verb, if verb == "days" { size * 5 } else { size * 100 });
        can_roll_back = matches!(verb, "run" | "adopt" | "branch" | "memory") || (can_roll_back && verb == "days");
    }
    story
}

fn without_compaction(story: &Story) -> Standing {
    let runs = story.earlier_runs.clone();
    let compacted = CompactedHistory { runs, timelines: ValueTimelines::default(), ..story.record.compacted.clone() };
    WorkloadFacts::of(&story.workload, &story.pods(), &Record { compacted, ..story.record.clone() }).into_standing()
}

proptest! {
    #[test]
    fn the_timeline_has_each_amount_from_its_time(events in any_events()) {
        // The timeline omits an increase that a release takes back within a day.
        let spaced = events.into_iter().flat_map(|event| [("days", 1), event]);
        let story = story_of(&spaced.collect::<Vec<_>>());
        let timelines = without_compaction(&story).timelines;
        let periods = &timelines.get(&slot(ResourceKey::RequestsCpu)).unwrap().periods;
        let mut log = periods.iter().map(|period| (period.since.unwrap_or_default(), period.amount.unwrap())).collect::<Vec<_>>();
        log.dedup_by_key(|(_, amount)| *amount);
        prop_assert_eq!(log, story.log);
    }

    #[test]
    fn compaction_changes_no_answer(events in any_events()) {
        let mut story = story_of(&events);
        story.record.compacted = serde_json::from_str(&serde_json::to_string(&story.record.compacted)?)?;
        let [whole, compacted] = [without_compaction(&story), story.standing()];
        prop_assert_eq!(whole.cuts(story.now), compacted.cuts(story.now));
        let [whole, compacted] = [whole.timelines, compacted.timelines];
        prop_assert_eq!(whole.amounts(), compacted.amounts());
        prop_assert_eq!(whole.rejections(), compacted.rejections());
        prop_assert!(whole.holds(story.now).eq(compacted.holds(story.now)));
        let last = &story.record.run.as_ref().unwrap().started;
        prop_assert_eq!(whole.edits_replaced_by(last), compacted.edits_replaced_by(last));
    }
}
