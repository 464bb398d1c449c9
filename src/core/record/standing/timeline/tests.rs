//! Each case is the story of a CPU request that starts at 1000m.

use rstest::rstest;

use super::story::{Story, slot};
use super::*;
use crate::core::rollout::control::lowered_by_rollback;

const CPU: ResourceKey = ResourceKey::RequestsCpu;

fn cuts(story: &Story) -> String {
    let cuts = story.standing().cuts(story.now).into_iter().filter(|cut| cut.slot.key == CPU);
    let describe = |cut: Cut| format!("{}:{}{}", cut.by.number(), cut.old.unwrap(), if cut.stands { "!" } else { "" });
    cuts.map(describe).collect::<Vec<_>>().join(" ")
}

fn holds(story: &Story) -> String {
    let timelines = story.timelines();
    let holds = timelines.holds(story.now).filter(|(slot, _)| slot.key == CPU);
    holds.map(|(_, hold)| hold.event(CPU)).collect::<Vec<_>>().join("; ")
}

#[test]
fn the_example_of_the_module_has_its_periods() {
    let timelines = Story::of("adopt 400, days 7, run 200, days 3, rollback, days 20, release 750").timelines();
    let describe = |period: &Period| format!("{} {:?} {:?}", period.amount.unwrap(), period.set_by, period.ending);
    let want = [
        "1000 Unknown Some(Replaced)",
        "400 Run Some(Replaced)",
        "200 Run Some(RolledBack)",
        "400 Rollback Some(Replaced)",
        "750 Release None",
    ];
    assert_eq!(timelines.get(&slot(CPU)).unwrap().periods.iter().map(describe).collect::<Vec<_>>(), want);
}

/// A cut is `RUN:OLD`, with `!` if it stands. A release has the number 0.
#[rstest]
#[case("run 400, run 400", "1:1000!")]
#[case("run 400, fail 200, run 400", "1:1000!")]
#[case("run 400, restart", "1:1000!")]
#[case("run 400, restart, run 400", "2:1000!")]
#[case("abort 400, run 400", "1:1000!")]
#[case("run 400, abort 200", "1:1000! 2:400")]
#[case("run 500, run 400", "1:1000 2:500!")]
#[case("run 300, run 400", "1:1000")]
#[case("run 300, run 1000", "")]
#[case("run 1000", "")]
#[case("fail 500, run 400", "2:1000!")]
#[case("branch 200, branch 300", "2:1000!")]
#[case("branch 400, merge, branch 300", "1:1000 2:400!")]
#[case("adopt 400, release 100", "1:1000 0:400!")]
#[case("adopt 400, release 100, days 29", "")]
#[case("release 400, days 27, restart", "0:1000!")]
#[case("release 400, days 29", "")]
#[case("release 400, memory 500", "0:1000!")]
#[case("release 400, release 1000", "")]
#[case("restart, adopt 400", "1:1000!")]
#[case("adopt 400, release 100, run 100", "1:1000 2:400!")]
fn these_cuts_have_led_to_the_value(#[case] events: &str, #[case] want: &str) {
    assert_eq!(cuts(&Story::of(events)), want);
}

#[rstest]
#[case::hotfix(
    "adopt 230, days 200, release 750, days 89",
    "a deploy raised it to 750m after the decrease to 230m in run 1"
)]
#[case::expired("adopt 230, release 750, days 90", "")]
#[case::accepted("adopt 230, release 750, days 80, run 750, days 10", "")]
#[case::twice(
    "adopt 230, release 1000, days 80, release 2000, days 80",
    "a deploy raised it to 2 after the decrease to 230m in run 1"
)]
#[case::plain_merge("run 230, merge, release 1000", "a deploy raised it to 1 after the decrease to 230m in run 1")]
#[case::by_a_run("adopt 230, run 300, days 89", "a run raised it to 300m after the decrease to 230m in run 1")]
#[case::by_hand("adopt 230, resize 1000", "another client raised it to 1 after the decrease to 230m in run 1")]
#[case::rolled_back("adopt 400, run 230, rollback", "the decrease to 230m in run 2 was rolled back")]
#[case::denied("fail 230", "the decrease to 230m in run 1 was denied")]
#[case::allowed("adopt 230, release 750, allow 1", "")]
#[case::raised_after_allow(
    "adopt 230, release 750, allow 1, release 800",
    "a deploy raised it to 800m after the decrease to 230m in run 1"
)]
#[case::validated_again("adopt 230, release 750, run 230", "")]
#[case::vetoed("branch 230, branch 1000, rollback", "a run raised it to 1 after the decrease to 230m in run 1")]
#[case::not_deployed_yet("run 230, restart", "")]
#[case::raise_rolled_back("adopt 230, run 300, rollback", "")]
#[case::without_a_run(
    "release 230, release 1000, days 89",
    "a deploy raised it to 1 after the decrease to 230m by a deploy"
)]
#[case::only_a_raise("release 2000", "")]
#[case::no_cut("adopt 1000, release 2000", "")]
fn a_raise_after_a_cut_holds_the_value(#[case] events: &str, #[case] want: &str) {
    assert_eq!(holds(&Story::of(events)), want);
}

#[test]
fn a_release_that_nothing_dates_holds_from_the_next_run() {
    let mut story = Story::of("adopt 230, days 200, release 750, days 100");
    story.workload.revisions = None;
    assert_ne!(holds(&story), "");
    story.apply("run", 750);
    story.apply("days", 90);
    assert_eq!(holds(&story), "");
}

#[test]
fn the_revisions_show_that_a_plain_merge_was_reverted() {
    let standing = Story::of("branch 230, merge, release 1000").standing();
    assert_eq!(standing.values(), ContainerResources::new());
    assert_eq!(standing.timelines.rejections()[0].kind, RejectionKind::Reverted);
}

#[rstest]
#[case::edited("branch 200, branch 300, merge, rollback", 1000, Some(1000))]
#[case::not_merged("branch 200, branch 300, rollback", 1000, None)]
#[case::repeated("branch 200, branch 200, merge, rollback", 1000, Some(1000))]
#[case::vetoed("branch 200, branch 1000, rollback", 1000, None)]
#[case::past_a_failure("branch 200, fail-branch 250, branch 300, rollback", 1000, None)]
#[case::second_week("branch 500, merge, branch 200, branch 300, rollback", 500, Some(500))]
#[case::merged_after_a_failure("branch 500, fail 100, merge, branch 300, rollback", 500, Some(500))]
#[case::failed_canary("branch 300, fail-branch 200", 300, Some(300))]
#[case::explicit_values("run 200, run 300, rollback", 200, Some(200))]
fn the_runs_of_a_branch_are_undone_together(#[case] events: &str, #[case] on_pod: u64, #[case] stands: Option<u64>) {
    let story = Story::of(events);
    assert_eq!(story.amount_at(story.now), on_pod);
    assert_eq!(story.standing().values().amount(&slot(CPU)), stands);
}

#[rstest]
#[case("run 200, run 300", Some(200))]
#[case("run 300, run 200", None)]
fn a_rollback_knows_what_it_lowers(#[case] events: &str, #[case] want: Option<u64>) {
    assert_eq!(lowered_by_rollback(&Story::of(events).record.run.unwrap()).amount(&slot(CPU)), want);
}

#[test]
fn a_cut_and_a_hold_outlast_any_number_of_runs_in_bounded_size() {
    let mut story = Story::of("adopt 400, run 230, rollback");
    let mut sizes = Vec::new();
    for round in 0..300 {
        story.apply("memory", 900 - round % 50);
        sizes.push(serde_json::to_string(&story.record.compacted).unwrap().len());
    }
    assert_eq!(cuts(&story), "1:1000!");
    assert_eq!(story.standing().values().amount(&slot(CPU)), Some(400));
    assert_eq!(holds(&story), "the decrease to 230m in run 2 was rolled back");
    assert!(sizes[299] < sizes[149] * 11 / 10, "{sizes:?}");
    story.apply("allow", 2);
    assert_eq!(holds(&story), "");
}

#[test]
fn a_period_with_an_unknown_end_hides_no_later_time() {
    let timelines = Story::of("adopt 400, run 200, resize 500").timelines();
    assert_eq!(timelines.get(&slot(CPU)).unwrap().times_below(Some(500)).count(), 1);
}

#[test]
fn a_revert_that_reuses_the_old_revision_holds_the_value() {
    let mut story = Story::of("release 230, release 1000");
    let revisions = story.workload.revisions.as_mut().unwrap();
    let original = revisions.remove(0);
    revisions[1].first_released = original.since;
    assert_eq!(holds(&story), "a deploy raised it to 1 after the decrease to 230m by a deploy");
}

#[rstest]
#[case("days 89", true)]
#[case("days 91", false)]
#[case("allow 1", false)]
#[case("adopt 250", false)]
fn a_reviewers_value_is_held(#[case] later: &str, #[case] is_held: bool, #[values(0, 12)] other_runs: usize) {
    let story = Story::of(&format!("review 500, merge, {}{later}", "memory 900, ".repeat(other_runs)));
    assert_eq!(holds(&story), if is_held { "a reviewer chose more than the proposed 250m for run 1" } else { "" });
}
