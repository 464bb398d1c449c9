//! What kapr does in place of the flags of kubectl that it lacks.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};

fn tip(command: &str, flag: &str) -> Option<&'static str> {
    Some(match (command, flag) {
        ("undo" | "rollback", "--to-revision") => "kapr counts runs: use `kubectl kapr rollback TYPE/NAME --to-run N`",
        ("history", "--revision") => "kapr counts runs: use `kubectl kapr history TYPE/NAME --run N`",
        ("status", "--field-selector") => "name the workloads, as in `kubectl kapr status web`, or select them with -l",
        ("status", "--show-labels") => "`kubectl get deployments --show-labels` shows them, and -l selects by them",
        ("rollout" | "rollback" | "adopt" | "evict", "--wait") => {
            "run the same command without it: kapr always waits, unless --timeout expires"
        }
        ("rollout" | "plan" | "job", "--cpu" | "--memory") => {
            "name the request or the limit, as in --requests=cpu=250m or --limits=memory=1Gi"
        }
        ("evict", "--force") => "a pod without a controller stays on its node, unless you also name it as pod/NAME",
        ("evict", "--delete-emptydir-data" | "--delete-local-data") => {
            "omit it: kapr evicts pods with emptyDir volumes, and warns about them first"
        }
        ("evict", "--grace-period") => "omit it: each pod gets its own terminationGracePeriodSeconds",
        ("evict", "--disable-eviction") => {
            "kapr always respects disruption budgets; --mode api skips only the responders"
        }
        ("evict", "--pod-selector") => "use -l, which selects pods, also with --node",
        ("evict", "--skip-wait-for-delete-timeout") => "kapr waits for terminating pods; --timeout limits that wait",
        ("evict", "--chunk-size") => "omit it: kapr chooses the size of its lists",
        _ => return None,
    })
}

/// Replaces clap's suggestion, which goes by spelling alone.
pub(super) fn with_tip(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return error };
    if let Some(tip) = words.iter().find_map(|word| tip(word.to_str()?, flag)) {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}
