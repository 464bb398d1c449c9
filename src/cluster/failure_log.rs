//! Collects the requests of a command that have failed, so that a missing answer is never taken for an empty one.
//!
//! The middleware of every connection reports to one [`FailureLog`]. No caller has to pass an error on for the user to
//! learn of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::core::base::name_list::name_list;
use crate::core::model::failed_requests::{Extent, FailedRead, Failures, Read};

/// A command that runs for days must not grow without a bound.
const MAX_READS: usize = 1000;
const MAX_NAMESPACES: usize = 20;

/// Its clones share one list.
#[derive(Clone, Default, Debug)]
pub struct FailureLog(Arc<Mutex<State>>);

#[derive(Default, Debug)]
struct State {
    reads: BTreeMap<Read, Entry>,
    contexts: BTreeSet<Option<String>>,
    last_error: Option<String>,
}

#[derive(Debug)]
struct Entry {
    reason: String,
    /// The user has decided without this read, so a later answer no longer replaces it.
    is_reported: bool,
}

impl Read {
    /// Whether its answer contains that of `other`.
    fn covers(&self, other: &Self) -> bool {
        let is_same_kind = self.context == other.context && self.resource == other.resource;
        let has_extent = self.extent == other.extent || self.extent == Extent::AllNamespaces;
        let has_name = self.name.is_none() || self.name == other.name;
        let has_selection = self.selector.is_empty() || self.selector == other.selector;
        is_same_kind && has_extent && has_name && has_selection
    }

    fn subject(&self) -> &str {
        let is_helm = self.resource == "secrets" && self.selector.contains("owner=helm");
        if is_helm { "the secrets of Helm releases" } else { &self.resource }
    }
}

impl FailureLog {
    pub(crate) fn add_context(&self, context: Option<String>) {
        self.state().contexts.insert(context);
    }

    pub(crate) fn fail(&self, read: Read, reason: String) {
        let reads = &mut self.state().reads;
        let is_new_kind = !reads.keys().any(|known| known.resource == read.resource);
        if reads.len() < MAX_READS || is_new_kind {
            let is_reported = reads.get(&read).is_some_and(|entry| entry.is_reported);
            reads.insert(read, Entry { reason, is_reported });
        }
    }

    pub(crate) fn succeed(&self, read: &Read) {
        self.forget(|failed| read.covers(failed));
    }

    /// Drops reads that others have replaced.
    pub(crate) fn forget(&self, is_replaced: impl Fn(&Read) -> bool) {
        self.state().reads.retain(|read, entry| entry.is_reported || !is_replaced(read));
    }

    /// For reads that the command does without, and names in a warning of its own.
    pub(crate) fn mark_reported(&self, is_named: impl Fn(&Read) -> bool) {
        for (read, entry) in &mut self.state().reads {
            entry.is_reported |= is_named(read);
        }
    }

    /// The error of a request that keeps failing.
    pub(crate) fn set_last_error(&self, message: Option<String>) {
        self.state().last_error = message;
    }

    pub(crate) fn reads(&self) -> BTreeSet<Read> {
        self.state().reads.keys().cloned().collect()
    }

    pub(crate) fn failures(&self) -> Failures {
        let state = self.state();
        let not_read = state.reads.iter().map(|(read, entry)| entry.of(read)).collect();
        Failures { not_read, last_error: state.last_error.clone() }
    }

    /// All reads, as in `limitranges, nodes (forbidden)`.
    pub(crate) fn summary(&self) -> Option<String> {
        let reads = self.failures().not_read;
        describe(&reads, self.state().contexts.len() > 1)
    }

    /// Like [`Self::summary`], for what no earlier call has returned.
    pub(crate) fn take_unreported(&self) -> Option<String> {
        let mut state = self.state();
        let (mut new, mut reported) = (Vec::new(), Vec::new());
        for (read, entry) in &mut state.reads {
            let list = if std::mem::replace(&mut entry.is_reported, true) { &mut reported } else { &mut new };
            list.push(entry.of(read));
        }

        new.retain(|one| !one.is_named_by(&reported));
        describe(&new, state.contexts.len() > 1)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn of(&self, read: &Read) -> FailedRead {
        FailedRead { read: read.clone(), reason: self.reason.clone() }
    }
}

impl FailedRead {
    /// A line names an object only if it is the only one of its kind.
    fn is_named_by(&self, reported: &[Self]) -> bool {
        let alike = reported.iter().filter(|other| {
            let is_same_place = self.read.context == other.read.context && self.read.extent == other.read.extent;
            is_same_place && self.read.subject() == other.read.subject() && self.reason == other.reason
        });
        match alike.collect::<Vec<_>>()[..] {
            [] => false,
            [only] => only.read.name.is_none() || only.read.name == self.read.name,
            _ => true,
        }
    }
}

/// What the resources of one part of the summary have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group<'a> {
    reason: &'a str,
    context: Option<&'a str>,
    place: String,
}

fn describe(failed: &[FailedRead], shows_contexts: bool) -> Option<String> {
    let mut by_subject = BTreeMap::<_, Vec<&Read>>::new();
    for FailedRead { read, reason } in failed {
        by_subject.entry((reason.as_str(), read.context.as_deref(), read.subject())).or_default().push(read);
    }

    let mut groups = BTreeMap::<Group<'_>, Vec<String>>::new();
    for ((reason, context, subject), reads) in by_subject {
        let label = match &reads[..] {
            [Read { name: Some(name), .. }] => format!("{subject}/{name}"),
            _ => subject.to_owned(),
        };
        let group = Group { reason, context: context.filter(|_| shows_contexts), place: place_of(&reads) };
        groups.entry(group).or_default().push(label);
    }

    let parts = groups.into_iter().map(|(Group { reason, context, place }, labels)| {
        let context = context.map_or_default(|name| format!(" of context {name}"));
        format!("{}{place}{context} ({reason})", labels.join(", "))
    });
    parts.reduce(|first, next| format!("{first}; {next}"))
}

/// Empty if that is only the namespace of the command.
fn place_of(reads: &[&Read]) -> String {
    let names = reads.iter().filter_map(|read| read.namespace()).collect::<BTreeSet<_>>();
    let has_own = reads.iter().any(|read| matches!(read.extent, Extent::Own(_)));

    if reads.iter().any(|read| read.extent == Extent::AllNamespaces) {
        // Only for Helm's releases does a list of the command's namespace always follow.
        let has_read_own = !has_own && reads.iter().all(|read| read.resource == "secrets");
        if has_read_own { " in other namespaces" } else { " across namespaces" }.to_owned()
    } else if reads.iter().any(|read| matches!(read.extent, Extent::Other(_))) {
        format!(" in {}", name_list(&names, MAX_NAMESPACES))
    } else {
        String::new()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// `NAMESPACE RESOURCE[/NAME] [SELECTOR]`. The command's namespace is `shop`, `*` is all, and `-` is none.
    fn read(text: &str) -> Read {
        let words = text.split(' ').collect::<Vec<_>>();
        let extent = match words[0] {
            "-" => Extent::Cluster,
            "*" => Extent::AllNamespaces,
            "shop" => Extent::Own("shop".to_owned()),
            other => Extent::Other(other.to_owned()),
        };
        let mut path = words[1].split('/').map(str::to_owned);
        let selector = words[2..].concat();
        Read { context: None, resource: path.next().unwrap(), extent, name: path.next(), selector }
    }

    fn forbidden(reads: &[&str]) -> FailureLog {
        let log = FailureLog::default();
        for text in reads {
            log.fail(read(text), "forbidden".to_owned());
        }
        log
    }

    #[rstest]
    #[case::a_retry("shop pods app=web", "shop pods app=web", true)]
    #[case::a_wider_list("shop pods/web-0", "* pods", true)]
    #[case::one_namespace_of_all("* secrets owner=helm", "shop secrets owner=helm", false)]
    #[case::another_selection("shop pods app=web", "shop pods app=api", false)]
    #[case::another_object("shop configmaps/heap", "shop configmaps/record", false)]
    fn only_an_answer_that_contains_a_read_replaces_it(
        #[case] failed: &str,
        #[case] answered: &str,
        #[case] is_replaced: bool,
    ) {
        let log = forbidden(&[failed]);
        log.succeed(&read(answered));
        assert_eq!(log.reads().is_empty(), is_replaced);
    }

    #[rstest]
    #[case(&["shop verticalpodautoscalers", "shop limitranges", "- nodes/a", "- nodes/b"], "limitranges, nodes, verticalpodautoscalers (forbidden)")]
    #[case(&["shop configmaps/heap"], "configmaps/heap (forbidden)")]
    #[case(&["* secrets owner=helm"], "the secrets of Helm releases in other namespaces (forbidden)")]
    #[case(&["a jobs", "b jobs", "a pods", "b pods"], "jobs, pods in a, b (forbidden)")]
    fn reads_with_one_cause_share_it(#[case] reads: &[&str], #[case] expected: &str) {
        assert_eq!(forbidden(reads).summary().unwrap(), expected);
    }

    #[test]
    fn a_read_is_reported_once_and_then_stays_in_the_result() {
        let log = forbidden(&["- nodes/a", "- nodes/c"]);
        assert!(log.take_unreported().is_some());

        log.succeed(&read("- nodes"));
        log.fail(read("- nodes/b"), "forbidden".to_owned());
        assert_eq!((log.take_unreported(), log.failures().not_read.len()), (None, 3));
    }
}
