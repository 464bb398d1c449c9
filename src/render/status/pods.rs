//! The table of a workload's pods as they are now, with or without a run.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::core::model::pod::current_usage::display_used;
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::pod::{ContainerRole, ContainerState, ContainerView, PodPhase, PodView};
use crate::core::model::resources::ResourceKey;
use crate::core::status::Status;
use crate::render::term::page::Page;
use crate::render::term::table::{Column, Spare, Table};
use crate::render::term::text;

const COLUMNS: &[Column] = &[
    Column::new("POD"),
    Column::new("READY"),
    Column::new("RESTARTS"),
    Column::non_empty("LAST EXIT"),
    Column::new("CPU"),
    Column::new("MEMORY"),
    Column::wide("NODE"),
];

/// Beyond this many containers in all, alike pods share a row.
const MAX_UNGROUPED: usize = 5;
const MAX_GROUPS: usize = 10;

/// What pods must have in common to share a row. The order puts those in trouble first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness<'a> {
    has_ended: bool,
    is_ready: bool,
    has_never_exited: bool,
    /// Set if each pod gets its own row.
    name: Option<&'a str>,
    ready: String,
    containers: Vec<ContainerCells<'a>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ContainerCells<'a> {
    name: &'a str,
    last_exit: Option<&'a str>,
    cpu: String,
    memory: String,
}

impl<'a> Likeness<'a> {
    fn of(pod: &'a PodView, is_grouped: bool) -> Self {
        let has_failed = |view: &ContainerView| view.last_termination().is_some_and(|exit| exit.exit_code != 0);
        let shown = pod.containers.iter().filter(|(_, view)| view.role != ContainerRole::Init || has_failed(view));
        let containers = shown.map(|(name, view)| ContainerCells::of(name, view)).collect::<Vec<_>>();
        Self {
            has_ended: !pod.is_live(),
            is_ready: pod.is_ready(),
            has_never_exited: containers.iter().all(|cells| cells.last_exit.is_none()),
            name: if is_grouped { None } else { Some(&pod.name) },
            ready: ready_cell(pod),
            containers,
        }
    }
}

impl<'a> ContainerCells<'a> {
    fn of(name: &'a str, view: &'a ContainerView) -> Self {
        let values = applied_resources(view);
        let amount = |key: ResourceKey| values.get(key).map_or_else(|| "-".to_owned(), |amount| key.display(amount));
        Self {
            name,
            last_exit: view.last_termination().map(|exit| &*exit.reason),
            cpu: format!("{}/{}", amount(ResourceKey::RequestsCpu), amount(ResourceKey::LimitsCpu)),
            memory: format!("{}/{}", amount(ResourceKey::RequestsMemory), amount(ResourceKey::LimitsMemory)),
        }
    }
}

/// `1/2`, as in kubectl, or why that count says nothing.
fn ready_cell(pod: &PodView) -> String {
    let state = match pod.phase {
        _ if pod.eviction.is_some() => "Evicted",
        _ if pod.terminating => "Terminating",
        PodPhase::Pending => "Pending",
        PodPhase::Succeeded => "Completed",
        PodPhase::Failed => "Failed",
        PodPhase::Running if !pod.is_node_unready => {
            let long_running = || pod.containers.values().filter(|view| view.role != ContainerRole::Init);
            let ready = long_running().filter(|view| matches!(view.state, ContainerState::Running { ready: true, .. }));
            return format!("{}/{}", ready.count(), long_running().count());
        }
        PodPhase::Running | PodPhase::Unknown => "Unknown",
    };
    state.to_owned()
}

pub(super) fn table(status: &Status, wide: bool, now: Timestamp, page: &mut Page) {
    let pods = || status.pods.iter().filter_map(|pod| pod.view.as_ref());
    let is_grouped = !wide && pods().flat_map(|pod| pod.containers.values()).count() > MAX_UNGROUPED;
    let mut groups = BTreeMap::<Likeness<'_>, Vec<&PodView>>::new();
    for pod in pods() {
        groups.entry(Likeness::of(pod, is_grouped)).or_default().push(pod);
    }
    if groups.is_empty() {
        return page.line("the workload has no pods");
    }

    let shown = if wide { usize::MAX } else { MAX_GROUPS };
    let has_usage = pods().flat_map(|pod| pod.containers.values()).any(|view| !view.usage.is_empty());
    let mut table = Table::new(COLUMNS, wide);
    for (likeness, alike) in groups.iter().take(shown) {
        add_rows(&mut table, likeness, alike, has_usage, now);
    }
    table.fit(page.line_width(), Spare { columns: &[], prose: &["LAST EXIT"] });
    page.table(&table);

    let hidden: usize = groups.values().skip(shown).map(Vec::len).sum();
    if hidden > 0 {
        page.line(&format!("{} {hidden} more", text::ELLIPSIS));
    }
    let more = if is_grouped { "; -o wide lists each pod" } else { "" };
    let used = if has_usage { "used/" } else { "" };
    page.line(&format!("CPU and MEMORY are {used}request/limit{more}"));
    if let Some(reason) = status.no_usage.as_ref().filter(|reason| !reason.is_failed_read()) {
        page.line(&text::sanitize(&reason.to_string()));
    }
}

/// One row, and one more for each container if there are several.
fn add_rows(table: &mut Table, likeness: &Likeness<'_>, pods: &[&PodView], has_usage: bool, now: Timestamp) {
    let name = if let [only] = pods { only.name.to_string() } else { text::plural(pods.len(), "pod") };
    let node = pods[0].node.as_deref().unwrap_or("-");
    let is_single = likeness.containers.len() == 1;
    // An empty cell would show `<none>`.
    let blank = || " ".to_owned();
    if !is_single {
        table.row([name.clone(), likeness.ready.clone(), blank(), blank(), blank(), blank(), node.to_owned()]);
    }

    for cells in &likeness.containers {
        let views = || pods.iter().filter_map(|pod| pod.containers.get(cells.name));
        let fewest = views().map(|view| view.restart_count).min().unwrap_or_default();
        let most = views().map(|view| view.restart_count).max().unwrap_or_default();
        let restarts = if fewest == most { most.to_string() } else { format!("{fewest}-{most}") };
        let exited_at = views().filter_map(|view| view.last_termination()?.finished_at).max();
        let age = exited_at.map_or_else(String::new, |at| format!(" {} ago", text::age_at(at, now)));
        let last_exit = format!("{}{age}", cells.last_exit.unwrap_or("-"));

        let [cpu, memory] = [(ResourceKey::RequestsCpu, &cells.cpu), (ResourceKey::RequestsMemory, &cells.memory)].map(
            |(key, values)| match views().filter_map(|view| view.usage.get(key)).max() {
                Some(busiest) => format!("{}/{values}", display_used(key, busiest)),
                None if has_usage => format!("-/{values}"),
                None => values.clone(),
            },
        );
        table.row(if is_single {
            [name.clone(), likeness.ready.clone(), restarts, last_exit, cpu, memory, node.to_owned()]
        } else {
            [format!("└ {}", cells.name), blank(), restarts, last_exit, cpu, memory, blank()]
        });
    }
}
