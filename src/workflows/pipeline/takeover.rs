//! The prompt of a run, with consent to take over from another lease holder.

use jiff::Timestamp;

use crate::cli::session::Session;
use crate::cli::ui::confirm::confirm_interruptibly;
use crate::clock::Clock as _;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::consent::{ConsentDecision, ConsentFlags};
use crate::core::record::lease::{LeaseView, format_holder};
use crate::error::CommandResult;
use crate::render::prompt::Prompt;
use crate::store::{RecordOwner, Store as _};

/// Prompts for confirmation, naming the workload's lease holder if there is one. If a plan `is_confirmed`, prompts only for
/// a takeover.
pub(crate) async fn confirm_takeover(
    session: &Session,
    workload: &WorkloadView,
    prompt: Prompt,
    consent: ConsentFlags,
    is_confirmed: bool,
) -> CommandResult<ConsentDecision> {
    let lease = if consent.yes { None } else { session.store.read_lease(&RecordOwner::of(workload)).await? };
    let prompt = prompt.warnings(lease.as_ref().and_then(|lease| describe_holder(lease, session.clock.now())));
    let is_free = lease.as_ref().is_none_or(|lease| lease.holder.is_none());
    let is_given = consent.yes || (is_confirmed && is_free);
    let is_agreed = is_given || confirm_interruptibly(prompt).await?;

    let holder = lease.as_ref().and_then(|lease| lease.holder.as_deref());
    Ok(consent.resolve(is_agreed, holder))
}

/// Describes the lease holder, if any.
fn describe_holder(lease: &LeaseView, now: Timestamp) -> Option<String> {
    let who = format_holder(lease.holder.as_deref()?);
    let since = lease.since().map_or_default(|since| format!(" since {since}"));
    Some(match lease.last_seen(now) {
        None => format!("The workload is locked by {who}{since}. That process will be asked to stop first."),
        Some(activity) => format!("The workload is locked by {who}, {activity}."),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::record::lease::LEASE_DURATION;

    #[test]
    fn the_prompt_describes_live_and_stale_holders() {
        let at = |time: &str| format!("2026-12-01T{time}Z").parse::<Timestamp>().unwrap();
        let lease = |holder: Option<&str>| LeaseView {
            holder: holder.map(str::to_owned),
            version: "1".to_owned(),
            duration: LEASE_DURATION,
            acquired_at: Some("2026-12-01T08:00:00Z".parse().unwrap()),
            renewed_at: Some("2026-12-01T08:10:00Z".parse().unwrap()),
            idle_time: None,
        };
        assert_eq!(describe_holder(&lease(None), at("08:10:20")), None);
        assert_eq!(
            describe_holder(&lease(Some("ann@desk:4711:0f1e")), at("08:10:20")).unwrap(),
            "The workload is locked by ann@desk (pid 4711) since 2026-12-01 08:00:00Z. That process will be asked to stop first."
        );
        assert_eq!(
            describe_holder(&lease(Some("ann@desk:4711:0f1e")), at("11:10:00")).unwrap(),
            "The workload is locked by ann@desk (pid 4711), last seen 3h ago."
        );
    }
}
