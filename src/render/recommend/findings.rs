//! The messages between the values and the balance. An overview folds those of one kind into one line, except risks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::rules::{replacement_fields, replacement_text};
use super::{RecommendView, flags, sidecars};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::recommend::{Inclusion, NoteKind, WorkloadRecommendation};
use crate::render::term::page::Page;
use crate::render::term::text::plural;

/// An overview has the manual steps of this many workloads, and names this many of a list that exceeds a line.
pub(super) const MAX_NAMES: usize = 3;

/// A page cuts longer lines, so with details a message is repeated for further names.
const NAMES_PER_LINE: usize = 10;

/// The workloads that have each message.
#[derive(Default)]
struct Messages(BTreeMap<Hint, Vec<String>>);

impl Messages {
    fn add(&mut self, workload: &str, message: impl Into<Hint>) {
        self.0.entry(message.into()).or_default().push(workload.to_owned());
    }

    fn workload_count(&self) -> usize {
        self.0.values().flatten().collect::<BTreeSet<_>>().len()
    }

    fn lines(&self, view: &RecommendView, has_details: bool) -> Vec<Hint> {
        let mut lines = Vec::new();
        for (message, names) in &self.0 {
            if has_details || names.len() <= NAMES_PER_LINE {
                lines.extend(names.chunks(NAMES_PER_LINE).map(|names| line(view, &names.join(", "), message)));
            } else {
                lines.push(line(view, &name_list(names, MAX_NAMES), message));
            }
        }
        lines
    }
}

pub(super) fn line(view: &RecommendView, names: &str, message: impl Into<Hint>) -> Hint {
    if view.workloads.len() == 1 { message.into() } else { hint![names, ": ", message.into()] }
}

pub(super) fn add(view: &RecommendView, has_details: bool, page: &mut Page) {
    let each = |messages: fn(&WorkloadRecommendation) -> Vec<Hint>| {
        view.workloads.iter().flat_map(move |workload| {
            messages(workload).into_iter().map(|message| line(view, &view.workload_name(workload), message))
        })
    };
    let manual = view.workloads.iter().filter(|workload| !manual_steps(workload).is_empty()).count();
    if has_details || manual <= MAX_NAMES {
        page.messages("* manual", each(manual_steps));
    } else {
        page.field("* manual", &format!("{}: -o wide says where to set these values", plural(manual, "workload")));
    }
    add_new_pods(view, has_details, page);
    let mut skipped = Messages::default();
    for workload in &view.workloads {
        if let Some(reason) = &workload.skipped {
            skipped.add(&view.workload_name(workload), reason.to_string());
        }
    }
    page.messages("skipped", skipped.lines(view, has_details));
    page.messages("notes", notes(view, has_details));
    page.messages("targets", replacements(view));
    sidecars::add(view, has_details, page);
    flags::add(view, has_details, page);
    page.messages("evictable", each(overcommitted));
    page.messages("at risk", each(risks));
}

/// What `--all-values` does with the marked values.
pub(super) fn new_pods(workload: &WorkloadRecommendation) -> Option<Hint> {
    if workload.inclusion == Inclusion::NextCycle {
        return Some("left for the next cycle, so that the other values keep their canary".into());
    }
    workload.without_canary().map(|effect| hint!["no canary; ", effect.message()])
}

fn add_new_pods(view: &RecommendView, has_details: bool, page: &mut Page) {
    for (marker, replaces_pods) in [("*", false), ("**", true)] {
        let mut messages = Messages::default();
        for workload in &view.workloads {
            if let Some(message) = new_pods(workload)
                && workload.without_canary().is_some_and(NewPods::replaces_pods) == replaces_pods
            {
                messages.add(&view.workload_name(workload), message);
            }
        }
        page.messages(marker, messages.lines(view, has_details));
    }
}

fn notes(view: &RecommendView, has_details: bool) -> Vec<Hint> {
    let mut by_kind = BTreeMap::<NoteKind, Messages>::new();
    for workload in &view.workloads {
        for note in view.notes(workload) {
            by_kind.entry(note.kind).or_default().add(&view.workload_name(workload), note.text);
        }
    }
    let mut lines = view.notes.iter().map(Hint::from).collect::<Vec<_>>();
    let mut has_folded = false;
    for (kind, messages) in by_kind {
        let count = messages.workload_count();
        if let Some(summary) = summary(kind)
            && count > 1
            && !has_details
        {
            let shared = messages.0.keys().next().filter(|_| messages.0.len() == 1);
            lines.push(hint![format!("{count} workloads: "), shared.map_or_else(|| summary.into(), Hint::from)]);
            has_folded = true;
        } else {
            lines.extend(messages.lines(view, has_details));
        }
    }
    if has_folded {
        lines.push("-o wide has the names and details".into());
    }
    lines
}

/// `None` for notes that are never folded.
const fn summary(kind: NoteKind) -> Option<&'static str> {
    Some(match kind {
        NoteKind::Warning | NoteKind::Risk => return None,
        NoteKind::RecurringPeak => "a recurring CPU peak is over twice the new request",
        NoteKind::Growth => "CPU usage grows steadily",
        NoteKind::BusierPod => "one busy pod decides a request for all",
        NoteKind::SlowStart => "on a busy node, a container may start slowly",
        NoteKind::PageCache => "page cache affects a memory value",
        NoteKind::HeapKeepsLimit => "a heap setting keeps the memory limit",
        NoteKind::FailedCut => "a decrease that failed or was overruled is not repeated; `denied` lists them",
        NoteKind::Unused => "idle or scaled to zero, so perhaps a standby",
        NoteKind::Injected => "an injector sets the values of a container",
        NoteKind::PodLevelRequest => "a container shares the pod-level request",
        NoteKind::Unadopted => "the pods have values that the template lacks",
        NoteKind::Preflight => "`plan` has remarks on some pods",
        NoteKind::Unmeasured => "a value stays for lack of usage data",
        NoteKind::PartialData => "the data covers only a part of the history",
        NoteKind::NoOomMetrics => "OOM kills of deleted pods are unknown",
        NoteKind::NoThrottlingMetrics => "CPU throttling is unknown",
    })
}

/// Largest first.
fn replacements(view: &RecommendView) -> Vec<Hint> {
    let all = view.workloads.iter().flat_map(|of| of.alternatives.hpa_targets.iter().map(move |one| (of, one)));
    let mut all = all.collect::<Vec<_>>();
    all.sort_by_key(|(_, replacement)| Reverse(replacement.frees.weight()));
    let lines = |(workload, one)| {
        [line(view, &view.workload_name(workload), replacement_text(one)), replacement_fields(one).into()]
    };
    all.into_iter().flat_map(lines).chain(chart_caveat(view).map(Hint::from)).collect()
}

/// `None` if no HPA target is suggested.
pub(super) fn chart_caveat(view: &RecommendView) -> Option<String> {
    let has_targets = view.workloads.iter().any(|workload| !workload.alternatives.hpa_targets.is_empty());
    has_targets
        .then(|| "a chart may only offer a percentage: then patch its HPA, or replace it with your own".to_owned())
}

pub(super) fn risks(workload: &WorkloadRecommendation) -> Vec<Hint> {
    let containers = workload.containers.iter().chain(workload.sidecars.iter().map(|one| &one.container));
    let risks = containers.flat_map(|one| one.risks.iter().map(|risk| format!("container {} {risk}", one.name).into()));
    risks.chain(workload.next_steps().cloned()).collect()
}

/// How often each container has exceeded a memory request that no longer equals its limit.
pub(super) fn overcommitted(workload: &WorkloadRecommendation) -> Vec<Hint> {
    let key = ResourceKey::RequestsMemory;
    let lines = workload.containers.iter().filter_map(|container| {
        let share = match container.overcommit?.above_request_permille {
            None => "an unknown share".to_owned(),
            Some(0) => "0%".to_owned(),
            Some(permille) => format!("up to {}.{}%", permille / 10, permille % 10),
        };
        let request = key.display(container.after().get(key)?);
        Some(format!("container {} was above {key} {request} for {share} of the time", container.name).into())
    });
    lines.collect()
}

/// How to set the values that have a marker.
pub(super) fn manual_steps(workload: &WorkloadRecommendation) -> Vec<Hint> {
    if workload.inclusion != Inclusion::ByHand {
        return Vec::new();
    }
    let others = workload.containers.iter().filter_map(|container| container.not_resizable.as_ref());
    let mut steps = others
        .map(|other| hint![format!("not resizable in place, because {}: ", other.reason), &other.set_with])
        .collect::<Vec<_>>();
    if let Some(owner) = &workload.owner
        && workload.recommendation().is_some()
    {
        steps.push(format!("a rollout can try the values, but only {owner} keeps them").into());
    }
    steps
}
