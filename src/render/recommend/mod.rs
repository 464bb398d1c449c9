//! The output of `recommend`: a table for many workloads, reasons and charts for a single one, JSON, and the comments
//! in `-o yaml`.
//!
//! The largest saving comes first, with one core counted as 8 GiB. Notes of one kind are folded into one line, unless
//! you pass `-o wide` or name the workloads. Risks and warnings are never folded.
//!
//! JSON has the values, the reasons and a summary of the usage. That summary has the level of the busier week, so it
//! omits last week's if that was lower.

mod balance;
mod findings;
mod flags;
mod markdown;
mod nodes;
mod rules;
mod sidecars;
mod spreadsheet;
mod table;
mod totals;

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

pub(crate) use self::markdown::markdown;
pub(crate) use self::spreadsheet::csv;
pub(crate) use self::table::table;
use super::pools::Pools;
use super::term::page::Page;
use super::term::text::{plural, sanitize};
use super::usage::charts;
use crate::core::analysis::usage::{UsageHistory, is_fully_covered, short_duration};
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{Hint, Suggestion, hint, new_branch, shell};
use crate::core::model::workload::spans_namespaces;
use crate::core::recommend::{
    Capacity, ContainerRecommendation, Inclusion, NodeFill, Note, NoteKind, SkipReason, Totals, WorkloadRecommendation,
};
use crate::core::rollout::fleet::RequestsDelta;
use crate::core::status::report::Prices;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::value_change::{Arrow, ValueChange};

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the command")]
pub(crate) struct RecommendView {
    /// The length of the usage history, which ends at `until`.
    pub span: Duration,
    pub until: Timestamp,
    /// Largest saving first.
    pub workloads: Vec<WorkloadRecommendation>,
    pub totals: Totals,
    /// `None` if the nodes cannot be read, or the output does not have them.
    pub nodes: Option<NodeFill>,
    /// `None` unless the command shows them.
    pub pools: Option<Pools>,
    /// What could not be listed.
    pub notes: Vec<String>,
    pub prices: Option<Prices>,
    /// The usage history of each container. Set only if there is a single workload.
    pub usage_histories: Vec<UsageHistory>,
    /// Set with `--all-namespaces`, so that each workload is shown with its namespace.
    pub all_namespaces: bool,
    /// The workloads were named, so no message is folded.
    pub has_names: bool,
    /// Prometheus was given by flags, which a rollout may need too.
    pub has_prometheus_flags: bool,
    /// The arguments that give the same values again, each with a leading space.
    pub arguments: String,
    /// Those of the arguments that select no workloads.
    pub sizing_flags: String,
    /// A namespace could not be read.
    pub is_partial: bool,
    /// The Prometheus flags, if they can be repeated.
    pub prometheus_flags: String,
    pub flags: ConnectionFlags,
}

/// In the order of the table's columns.
const KEYS: [ResourceKey; 4] =
    [ResourceKey::RequestsCpu, ResourceKey::LimitsCpu, ResourceKey::RequestsMemory, ResourceKey::LimitsMemory];

impl RecommendView {
    fn shows_namespaces(&self) -> bool {
        self.all_namespaces || spans_namespaces(self.workloads.iter().map(|one| &one.workload))
    }

    fn workload_name(&self, workload: &WorkloadRecommendation) -> String {
        let reference = &workload.workload;
        if self.shows_namespaces() { format!("{reference} in {}", reference.namespace) } else { reference.to_string() }
    }

    /// Without the kind.
    fn short_name(&self, workload: &WorkloadRecommendation) -> String {
        let subject = &workload.workload;
        if self.shows_namespaces() { format!("{}/{}", subject.namespace, subject.name) } else { subject.name.clone() }
    }

    /// A workload's notes, including gaps in its metrics.
    fn notes(&self, workload: &WorkloadRecommendation) -> Vec<Note> {
        let usage = || workload.containers.iter().map(|container| container.usage);
        let shortest_coverage = usage().map(|usage| usage.covered).min();
        let partial_coverage = shortest_coverage
            // Pods that run on a schedule always leave gaps.
            .filter(|covered| workload.pods > 0 && !is_fully_covered(*covered, self.span))
            .map(|covered| format!("the data covers {} of {}", short_duration(covered), short_duration(self.span)));
        let lacks_oom_data = usage().any(|usage| usage.oom_kills.is_none());
        let unknown_kills =
            lacks_oom_data.then(|| "without kube-state-metrics, OOM kills of deleted pods are unknown".to_owned());
        let lacks_throttling = workload.containers.iter().any(|container| {
            container.current.get(ResourceKey::LimitsCpu).is_some() && container.usage.throttled_percent.is_none()
        });
        let unknown_throttling = lacks_throttling.then(|| "Prometheus has no CPU throttling metrics".to_owned());
        let mut notes = workload.notes.clone();
        notes.extend(NoteKind::PartialData.notes(partial_coverage));
        notes.extend(NoteKind::NoOomMetrics.notes(unknown_kills));
        notes.extend(NoteKind::NoThrottlingMetrics.notes(unknown_throttling));
        notes
    }

    /// For JSON and YAML.
    fn note_texts(&self, workload: &WorkloadRecommendation) -> Vec<String> {
        self.notes(workload).into_iter().map(|note| note.text.to_data()).collect()
    }
}

pub(crate) fn json(view: &RecommendView) -> Value {
    let workload_json = |workload: &WorkloadRecommendation| {
        json!({
            "workload": workload.workload,
            "pods": workload.pods,
            "owner": workload.owner,
            "skipped": workload.skipped.as_ref().map(ToString::to_string),
            "ignored": workload.is_ignored(),
            "containers": workload.containers,
            "sidecars": workload.sidecars.iter().map(sidecars::json).collect::<Vec<_>>(),
            "notes": view.note_texts(workload),
            "balance": balance::sums_json(view, &workload.balance),
            "hpaTargets": workload.alternatives.hpa_targets.iter().map(rules::replacement_json).collect::<Vec<_>>(),
            "requestsDelta": workload.requests_delta,
            "withoutCanary": workload.without_canary(),
            "nextSteps": workload.next_steps().collect::<Vec<_>>(),
        })
    };
    let Totals { change, balance, not_resizable, lower_limits, .. } = &view.totals;
    let sum = |delta: fn(&WorkloadRecommendation) -> RequestsDelta| {
        view.workloads.iter().map(delta).fold(RequestsDelta::default(), RequestsDelta::plus)
    };
    json!({
        "history": humantime::format_duration(view.span).to_string(),
        "until": view.until,
        "total": sum(|workload| workload.requests_delta),
        "requests": {
            "before": Capacity::from(change.before),
            "after": Capacity::from(change.after),
            "notExamined": balance.not_examined,
            "notResizableDelta": not_resizable,
            "lowerLimitsDelta": lower_limits,
            "overcommitMemoryDelta": sum(|workload| workload.alternatives.overcommit_memory),
        },
        "balance": balance::json(view),
        "nodes": view.nodes.as_ref().map(nodes::json),
        "pools": nodes::pools_json(view.pools.as_ref()),
        "savedEachMonth": view.prices.as_ref().and_then(|prices| prices.saved(change)),
        "currency": view.prices.as_ref().map(|prices| &prices.currency),
        "notes": view.notes,
        "workloads": view.workloads.iter().map(workload_json).collect::<Vec<_>>(),
    })
}

pub(crate) fn text(view: &RecommendView, wide: bool, columns: usize) -> String {
    let mut page = Page::new(columns).with_flags(&view.flags);
    if let [workload] = &view.workloads[..] {
        add_details(view, workload, &mut page);
    } else {
        page.table(&table(view, wide, columns));
    }
    page.gap();
    add_summary(view, wide, next_steps(view), &mut page);
    page.into_text()
}

/// Only a history that has begun is worth waiting for.
fn steps_without_history(view: &RecommendView) -> Vec<Hint> {
    // Data of another workload shows that the server is the right one.
    let has_data = view.workloads.iter().any(|workload| workload.skipped.is_none());
    let found = view.workloads.iter().find_map(|workload| match workload.skipped {
        Some(SkipReason::NoHistory(_) | SkipReason::ShortHistory) => Some((workload, "wait for a day of data")),
        Some(SkipReason::NotInStore { coverage, .. }) if !has_data => Some((workload, coverage.next_step())),
        _ => None,
    });
    let Some((first, step)) = found else { return Vec::new() };

    let status = Suggestion::kapr("status");
    let status =
        if view.all_namespaces { status.in_all_namespaces() } else { status.in_namespace(&first.workload.namespace) };
    vec![format!("{step}, or choose values from the current usage:").into(), status.into()]
}

fn next_steps(view: &RecommendView) -> Vec<Hint> {
    let changed = || view.workloads.iter().filter(|workload| workload.recommendation().is_some());
    let needs_new_pods = view.workloads.iter().any(|workload| workload.inclusion_of_all() == Inclusion::InFile);
    if changed().next().is_none() && !needs_new_pods {
        return steps_without_history(view);
    }
    let lacks_flags = view.has_prometheus_flags && view.prometheus_flags.is_empty();
    let flags = if lacks_flags { ", with the same Prometheus flags" } else { "" };
    let again = Suggestion::kapr("recommend").with_flags(&format!("{}{}", view.arguments, view.prometheus_flags));
    let mut steps = Vec::<Hint>::new();
    let has_synced = changed().any(|workload| workload.is_synced_from_git);
    // A whole cluster has many owners, who review the values in one pull request.
    let leads_to_git = has_synced || needs_new_pods || view.all_namespaces;
    if leads_to_git {
        steps.push(format!("in the repository of the manifests{flags}:").into());
        steps.push(new_branch(view.until).into());
        steps.push(hint![
            again.clone().with_flags(" --all-values -o yaml"),
            shell(" | "),
            Suggestion::kapr("commit").with_flags(" -f -")
        ]);
    }
    if changed().any(|workload| !workload.is_synced_from_git) {
        let scope = if has_synced {
            "for workloads without Argo CD or Flux, "
        } else if leads_to_git {
            "or, without git, "
        } else {
            ""
        };
        steps.push(format!("{scope}save the values, and roll them out{flags}:").into());
        steps.push(hint![again.with_flags(" -o yaml"), shell(" > recommended.yaml")]);
        steps.push(
            Suggestion::kapr("rollout")
                .with_flags(" -f recommended.yaml --verify")
                .with_flags(&view.prometheus_flags)
                .into(),
        );
    }
    steps
}

/// The messages, the totals and what is held back, for output formats that print only the recommended values.
pub(crate) fn findings(view: &RecommendView, columns: usize) -> String {
    let mut page = Page::new(columns).with_flags(&view.flags);
    add_summary(view, false, Vec::new(), &mut page);
    page.into_text()
}

/// `None` if it stays. Its two sides are equal if some pods, but not all, already have the recommended value.
fn change(container: &ContainerRecommendation, key: ResourceKey) -> Option<ValueChange> {
    Some(ValueChange::new(key, [container.current.get(key)], container.changes().get(key)?))
}

/// The marker of a value that a rollout cannot apply, or that an operator would not keep. It is doubled if the
/// output has the value, and its merge replaces pods.
fn marker(workload: &WorkloadRecommendation, container: &ContainerRecommendation, key: ResourceKey) -> &'static str {
    let is_kept_in_place = container.recommended.get(key).is_some() && workload.owner.is_none();
    if container.changes().get(key).is_none() || is_kept_in_place {
        ""
    } else if workload.without_canary().is_some_and(NewPods::replaces_pods) {
        "**"
    } else {
        "*"
    }
}

/// One line per value, with its reason. Commit messages keep this form, and `explanation_in` reads it.
fn reasons(
    container: &ContainerRecommendation,
    marker: impl Fn(ResourceKey) -> &'static str,
) -> impl Iterator<Item = (ResourceKey, String)> {
    KEYS.into_iter().filter_map(move |key| {
        let stays = || Some(format!("stays {}", key.display(container.current.get(key)?)));
        let value = change(container, key).map(|change| change.long_amounts(Arrow::Unicode)).or_else(stays)?;
        let reason = container.reasons.get(&key)?;
        Some((key, sanitize(&format!("{key} {value}{}: {reason}", marker(key))).into_owned()))
    })
}

fn add_details(view: &RecommendView, workload: &WorkloadRecommendation, page: &mut Page) {
    let reference = &workload.workload;
    page.field(
        "workload",
        &sanitize(&format!("{reference} in {}, {}", reference.namespace, plural(workload.pods, "pod"))),
    );
    for (container, history) in workload.containers.iter().zip(&view.usage_histories) {
        page.gap();
        page.field("container", &sanitize(&container.name));
        page.fields(
            "",
            &reasons(container, |key| marker(workload, container, key)).map(|(_, line)| line).collect::<Vec<_>>(),
        );
        page.fields("", &charts(history));
    }
}

/// Everything after the values. Without `wide`, it leaves room for them on the screen.
fn add_summary(view: &RecommendView, wide: bool, next_steps: Vec<Hint>, page: &mut Page) {
    findings::add(view, wide || view.has_names, page);
    totals::add(view, page);
    if !wide {
        page.messages("not freed", balance::held_line(view));
    }
    if let Some(pools) = &view.pools {
        pools.add_to(page);
    }
    if wide {
        page.gap();
        page.table(&balance::text(view));
        page.gap();
    }
    page.hints("next", next_steps);
}

/// The comment lines above a workload's YAML document.
pub(crate) fn comments(view: &RecommendView, workload: &WorkloadRecommendation) -> Vec<String> {
    let mut lines =
        vec![format!("{}: from usage in the {} until {}", workload.workload, short_duration(view.span), view.until)];
    if let Some(effect) = workload.without_canary() {
        for container in workload.containers.iter().filter(|container| container.not_resizable.is_some()) {
            lines.extend(reasons(container, |_| "").map(|(_, reason)| format!("{}: {reason}", container.name)));
        }
        lines.push(format!("no canary; {}", effect.message().to_data()));
    }
    for container in workload.containers.iter().filter(|container| !container.recommended.is_empty()) {
        let in_place = reasons(container, |key| marker(workload, container, key))
            .filter(|(key, _)| container.changes().get(*key) == container.recommended.get(*key));
        lines.extend(in_place.map(|(_, reason)| format!("{}: {reason}", container.name)));
    }
    lines.extend(findings::overcommitted(workload).iter().map(Hint::to_data));
    lines.extend(view.note_texts(workload));
    lines.extend(view.notes.iter().cloned());
    lines.iter().map(|line| sanitize(line).into_owned()).collect()
}

#[cfg(test)]
mod tests;
