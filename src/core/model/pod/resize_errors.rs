//! Readable forms of the kubelet's and the API server's resize errors.

use crate::core::model::resources::ResourceKey;
use std::time::Duration;

/// Shortens a capacity error to `100m CPU left, 250m requested`. Other messages are unchanged.
pub(crate) fn shorten_capacity_error(message: &str) -> String {
    let position_of = |needle: &str| message.find(needle);
    let first_shortfall = ["cpu, requested: ", "memory, requested: "].into_iter().filter_map(position_of).min();
    let Some(shortfalls_start) = first_shortfall else { return message.to_owned() };
    let error_start = ["Node didn't have enough", "node didn't have enough"].into_iter().find_map(position_of);
    let leading_text = &message[..error_start.map_or(shortfalls_start, |at| at.min(shortfalls_start))];
    // Keep kapr's own prefix, but drop the API server's, which only names the pod.
    let prefix = if leading_text.ends_with(" is forbidden: ") { "" } else { leading_text };
    let shortfalls = message[shortfalls_start..].split("; ").map(shorten_shortfall).collect::<Option<Vec<_>>>();
    shortfalls.map_or_else(|| message.to_owned(), |shortfalls| format!("{prefix}{}", shortfalls.join("; ")))
}

/// The kubelet's error for a failed resize. A refused memory decrease gets readable quantities and an explanation.
pub(crate) fn explain_resize_error(message: &str, fits_usage: bool) -> String {
    if lacks_statistics(message) {
        return format!(
            "{message}. The kubelet has no statistics, which says nothing about the values: try again later"
        );
    }
    let explained = message.rsplit_once("attempting to set ").and_then(|(_, last_attempt)| {
        let (subject, rest) = last_attempt.split_once(" memory limit (")?;
        let (limit, rest) = rest.split_once(") below current usage (")?;
        let (usage, _) = rest.split_once(')')?;
        let (limit, usage) = ResourceKey::LimitsMemory.display_pair(limit.parse().ok()?, usage.parse().ok()?);
        let advice = if fits_usage {
    ", so the limit may still be safe: apply it with a restart (resizePolicy RestartContainer) or a rolling update"
} else {
    ""
};
Some(format!("{subject} memory limit {limit} is below current usage {usage}. The kubelet counts page cache as usage{advice}"))
    });
    explained.unwrap_or_else(|| message.to_owned())
}

/// Whether the kubelet refused a lower memory limit only because it has no usage statistics to compare it with.
pub(crate) fn lacks_statistics(message: &str) -> bool {
    let is_missing = message.contains("missing ") && message.contains(" memory usage");
    (is_missing || message.contains("unable to read memory usage")) && !message.contains("below current usage")
}

/// Turns `cpu, requested: 250, used: 1900, capacity: 2000` into `100m CPU left, 250m requested`.
fn shorten_shortfall(part: &str) -> Option<String> {
    let key = if part.starts_with("cpu, ") { ResourceKey::RequestsCpu } else { ResourceKey::RequestsMemory };
    let number = |name: &str| part.split(", ").find_map(|field| field.strip_prefix(name)?.parse::<u64>().ok());
    let total = number("capacity: ").or_else(|| number("allocatable: "))?;
    let (available, label) =
        number("used: ").map_or((total, "allocatable"), |used| (total.saturating_sub(used), "left"));
    Some(format_shortfall(key, (available, label), number("requested: ")?))
}

/// Formats a shortfall such as `100m CPU left, 250m requested`. `label` describes the available amount.
pub(crate) fn format_shortfall(key: ResourceKey, (available, label): (u64, &str), requested: u64) -> String {
    let (available, requested) = key.display_pair(available, requested);
    format!("{available} {} {label}, {requested} requested", if key.is_cpu() { "CPU" } else { "memory" })
}

/// The API server's response to a resize patch. Only `Lost` has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResizePatchResult {
    /// 200. Proves only that the spec was updated.
    Accepted,
    /// 200, but admission mutated the values. `message` describes the change.
    Mutated { message: String },
    /// 403 with cause `NodeCapacity` (Kubernetes >= 1.36): equivalent to the kubelet's Infeasible.
    NodeCapacity { message: String },
    /// Rejected by a `ResourceQuota` or `LimitRange`.
    NamespaceLimit { message: String },
    /// 403 from an admission plugin, or 422 from validation.
    Refused { message: String },
    /// 403: no permission to patch `pods/resize`.
    Forbidden { message: String },
    /// 404, or 422 for a UID mismatch.
    Gone,
    /// 429: not applied. Send no patch for `wait`.
    Throttled { message: String, wait: Duration },
    /// A conflict, a webhook timeout or a connection failure: not applied, retryable.
    Retryable { message: String },
    /// The connection broke or timed out, so the patch may have been applied. The pod has been read again since.
    Lost { message: String },
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(
        "Node didn't have enough resource: cpu, requested: 250, used: 1900, capacity: 2000",
        "100m CPU left, 250m requested"
    )]
    #[case(
        "Node didn't have enough capacity: memory, requested: 12884901888, capacity: 8326848512",
        "7.8Gi memory allocatable, 12Gi requested"
    )]
    #[case::both(
        "pods \"web-0\" is forbidden: node didn't have enough allocatable resources: cpu, requested: 64000, allocatable: 8000; memory, requested: \
        2147483648, allocatable: 1073741824",
        "8 CPU allocatable, 64 requested; 1Gi memory allocatable, 2Gi requested"
    )]
    #[case::with_a_prefix(
        "still Deferred after 600s: Node didn't have enough resource: cpu, requested: 250, used: 1900, capacity: 2000",
        "still Deferred after 600s: 100m CPU left, 250m requested"
    )]
    #[case::other_message("runtime error 12582912", "runtime error 12582912")]
    #[case::cut_off("cpu, requested: 250, used: 19", "cpu, requested: 250, used: 19")]
    fn capacity_errors_are_shortened(#[case] message: &str, #[case] want: &str) {
        assert_eq!(shorten_capacity_error(message), want);
    }

    #[rstest]
    #[case("cannot decrease memory limits: missing container \"app\" memory usage", true)]
    #[case("cannot decrease memory limits: unable to read memory usage for pod \"shop/web-0\"", true)]
    #[case(
        "[missing pod memory usage, attempting to set container \"app\" memory limit (1) below current usage (2)]",
        false
    )]
    #[case("runtime error", false)]
    fn missing_statistics_are_recognized(#[case] message: &str, #[case] want: bool) {
        assert_eq!(lacks_statistics(message), want);
    }

    #[test]
    fn a_refused_decrease_mentions_page_cache() {
        let message = "cannot decrease memory limits: [attempting to set pod memory limit (50331648) below current usage (99614720), \
                       attempting to set container \"app\" memory limit (50331648) below current usage (94371840)]";
        let expected =
            "container \"app\" memory limit 48Mi is below current usage 90Mi. The kubelet counts page cache as usage";
        assert_eq!(explain_resize_error(message, false), expected);
        assert!(
            explain_resize_error(message, true).starts_with(&format!("{expected}, so the limit may still be safe"))
        );
        assert_eq!(explain_resize_error("runtime error", true), "runtime error");
    }
}
