//! The section of `status` about pending evictions.

use jiff::Timestamp;

use super::wording;
use crate::core::eviction::pending::PendingEviction;
use crate::core::eviction::pod_state::PodState;
use crate::render::term::text;

/// A heading and two lines for each eviction, or nothing. `names_namespace` is for a list of all namespaces.
pub(crate) fn section(evictions: &[PendingEviction], names_namespace: bool, columns: usize, now: Timestamp) -> String {
    if evictions.is_empty() {
        return String::new();
    }
    let mut lines = vec!["Pending evictions:".to_owned()];
    for PendingEviction { context, namespace, requesters, pod } in evictions {
        let namespace = if names_namespace { format!("{namespace}/") } else { String::new() };
        let context = context.as_ref().map_or_default(|context| format!(" in {context}"));
        let (state, age, by) = (wording::pod_style(pod.state).2, text::age_at(pod.since, now), requesters.join(", "));
        let verb = if pod.state == PodState::Requested { "" } else { "requested " };
        let line = format!("  {namespace}{}{context}: {state}, {verb}{age} ago by {by}", pod.name);
        lines.push(text::sanitize(&line).into_owned());
        lines.extend(
            Some(wording::timed_detail(pod, now))
                .filter(|detail| !detail.is_empty())
                .map(|detail| format!("    {detail}")),
        );
    }
    lines.iter().map(|line| text::wrap_hanging(line, columns).trim_end().to_owned() + "\n").collect()
}
