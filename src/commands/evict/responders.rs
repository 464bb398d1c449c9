//! What `evict` says and asks about responders.

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::ValueEnum;
use tokio::sync::Mutex;

use super::plan::NamespacePlan;
use super::{EvictArgs, MAX_PROMPT_NAMES};
use crate::cli::ui::confirm::confirm_midway;
use crate::cli::ui::terminal::Terminal;
use crate::core::eviction::controller::HEARTBEAT_DEADLINE;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::order::{EVICTOR, activation_order};
use crate::core::eviction::responder_failure::ResponderFailure;
use crate::engine::eviction::OnResponderFailure;
use crate::render::prompt::Prompt;
use crate::render::term::text::list;

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureFlag {
    Continue,
    Stop,
}

/// All namespaces share `terminal`, so that one question follows the other.
pub(super) fn on_failure(args: &EvictArgs, terminal: Arc<Mutex<Terminal>>) -> OnResponderFailure {
    match args.on_responder_failure {
        Some(FailureFlag::Stop) => OnResponderFailure::Stop,
        None if !args.yes => {
            OnResponderFailure::Ask(Box::new(move |failure, pods| Box::pin(ask(failure, pods, Arc::clone(&terminal)))))
        }
        Some(FailureFlag::Continue) | None => OnResponderFailure::Continue,
    }
}

async fn ask(failure: ResponderFailure, pods: Vec<Box<str>>, terminal: Arc<Mutex<Terminal>>) -> bool {
    let names = list(pods.iter().map(|name| &**name), MAX_PROMPT_NAMES);
    let prompt = Prompt::new(format!("Evict the other pods of the workload of {}.", failure.pod));
    let warning = format!("{failure}. That pod is deleted anyway.");
    confirm_midway(prompt.field("pods", names).warnings([warning]), &*terminal.lock().await).await
}

/// For the first prompt: each distinct order of responders, and the cost of a silent one.
pub(super) fn prompt_lines(plans: &[NamespacePlan]) -> Vec<String> {
    let mut orders = BTreeSet::new();
    for NamespacePlan { selected, .. } in plans.iter().filter(|plan| plan.resolved.mode != Mode::Api) {
        for pod in selected.pods.iter().filter(|pod| !pod.responders.is_empty() && !selected.is_refused(pod)) {
            let order = activation_order(&pod.responders);
            let names = order
                .iter()
                .map(|responder| if &*responder.name == EVICTOR { "the deletion" } else { &*responder.name });
            orders.insert(names.collect::<Vec<_>>().join(", then "));
        }
    }

    let minutes = HEARTBEAT_DEADLINE.as_secs() / 60;
    let wait = (!orders.is_empty()).then(|| format!("a silent responder takes {minutes} minutes for each pod"));
    orders.into_iter().chain(wait).collect()
}
