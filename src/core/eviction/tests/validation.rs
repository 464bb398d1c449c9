//! A model of the API server's validation of drive-mode writes (`pkg/apis/lifecycle/validation` in 1.37). It panics
//! where the server would return 422.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::elapsed;
use crate::core::eviction::cache::EvictionCache;
use crate::core::eviction::controller::HEARTBEAT_DEADLINE;
use crate::core::eviction::objects::{EvictionView, ResponderState, ResponderView};
use crate::core::eviction::write::{EvictionStatusPatch, ResponderReport, Write};

const MAX_CLOCK_SKEW: Duration = Duration::from_secs(30);

pub(super) fn check(cache: &EvictionCache, write: &Write, now: Timestamp) {
    let find = |uid: &str| cache.evictions().find(|eviction| &*eviction.uid == uid).expect("Eviction is cached");
    match write {
        Write::UpdateStatus { eviction, status } => check_status(find(&eviction.uid), status, now),
        Write::Report { eviction, report } => {
            let entry = find(&eviction.uid).responder(&report.name).expect("the Eviction lists the responder");
            check_report(entry, report, now);
        }
        Write::CreateRequest { .. }
        | Write::SetIntent { .. }
        | Write::DeleteRequest { .. }
        | Write::CreateEviction(_)
        | Write::UpdateMetadata { .. }
        | Write::UpdateRequestStatus { .. }
        | Write::PatchPod { .. }
        | Write::Evict(_) => {}
    }
}

fn is_near_now(at: Option<Timestamp>, now: Timestamp) -> bool {
    at.is_some_and(|at| elapsed(at, now).max(elapsed(now, at)) < MAX_CLOCK_SKEW)
}

fn check_status(old: &EvictionView, new: &EvictionStatusPatch, now: Timestamp) {
    assert!(!old.is_final(), "condition status cannot be reverted");
    let is_final = new.conditions.is_final();
    let active =
        new.responders.iter().filter(|responder| responder.state == ResponderState::Active).collect::<Vec<_>>();
    assert!(active.len() <= 1, "only one may be Active");
    assert!(!is_final || active.is_empty(), "the eviction request has finished processing");
    assert!(
        active.iter().all(|responder| responder.started_at.is_some()),
        "startTime is required for an active responder"
    );
    if old.responders.is_empty() {
        let has_initial_state = |(index, responder): (usize, &ResponderView)| {
            let expected = if index == 0 && !is_final { ResponderState::Active } else { ResponderState::Inactive };
            responder.state == expected
        };
        assert!(new.responders.iter().enumerate().all(has_initial_state), "this responder is next in line");
        return;
    }
    let names_and_priorities = |responders: &[ResponderView]| {
        responders.iter().map(|responder| (responder.name.clone(), responder.priority)).collect::<Vec<_>>()
    };
    assert_eq!(names_and_priorities(&old.responders), names_and_priorities(&new.responders));
    for (old_responder, new_responder) in old.responders.iter().zip(&new.responders) {
        check_responder_transition(old_responder, new_responder, is_final, now);
    }
    let first_inactive = old.responders.iter().position(|responder| responder.state == ResponderState::Inactive);
    let is_handover =
        old.active_responder().is_some_and(|previous| active.iter().all(|current| current.name != previous.name));
    if is_handover
        && !is_final
        && let Some(next) = first_inactive
    {
        assert_eq!(new.responders[next].state, ResponderState::Active, "this responder is next in line");
    }
}

fn check_responder_transition(old: &ResponderView, new: &ResponderView, is_final: bool, now: Timestamp) {
    if old.started_at.is_some() {
        assert_eq!(new.started_at, old.started_at, "startTime cannot be modified once set");
    } else if new.started_at.is_some() {
        assert!(is_near_now(new.started_at, now), "startTime must be set to the present time");
    }
    match (old.state, new.state) {
        (ResponderState::Active, ResponderState::Completed) => {
            assert!(old.completed_at.is_some(), "didn't report completionTime");
        }
        (ResponderState::Active, ResponderState::Interrupted | ResponderState::Canceled) => {
            let is_silent = elapsed(old.last_heartbeat().unwrap(), now) + MAX_CLOCK_SKEW >= HEARTBEAT_DEADLINE;
            assert!(is_final || is_silent || old.completed_at.is_some(), "must stay Active");
        }
        (ResponderState::Inactive, ResponderState::Active) => {}
        (old_state, new_state) => assert_eq!(old_state, new_state, "field is immutable"),
    }
}

fn check_report(old: &ResponderView, new: &ResponderReport, now: Timestamp) {
    assert_eq!(old.state, ResponderState::Active, "field is immutable");
    assert!(old.completed_at.is_none() || new.completed_at == old.completed_at, "cannot be modified once set");
    assert_eq!(new.started_at, old.started_at);
    assert!(new.heartbeat_at >= old.heartbeat_at && new.heartbeat_at >= old.started_at, "cannot be decreased");
    assert!(new.heartbeat_at == old.heartbeat_at || is_near_now(new.heartbeat_at, now), "must be the present time");
    let is_past = |at: Timestamp| elapsed(at, now) > MAX_CLOCK_SKEW;
    assert!(new.expected_at == old.expected_at || !new.expected_at.is_some_and(is_past), "must not be in the past");
    assert!(new.completed_at.is_none() || is_near_now(new.completed_at, now), "must be set to the present time");
}
