//! Runs each command without a fault, and then once for each of its reads with a 403 and with a 500. Each result must equal
//! the first, or fail, or name that read. `ROW` selects the command lines that contain its text.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest, Phase, StatusError};
use regex::Regex;
use serde_json::Value;

use super::scenes::{ROWS, Row};
use crate::command_line::items;
use crate::detection::on_all_cores;
use crate::effort::is_full;
use crate::simulation::paused_runtime;
use crate::world::process::Output;
use crate::world::values_of;

const MARK: &str = "injected";
/// How long a command may wait for the API server before the user gives up.
const PATIENCE: Duration = Duration::from_mins(4);
/// Without `KAPR_TEST_FULL`, one in this many cells runs.
const SAMPLE_STRIDE: usize = 13;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Read {
    pub verb: &'static str,
    pub resource: String,
    is_namespaced: bool,
}

struct Cell<'a> {
    row: &'a Row,
    control: &'a Observed,
    read: &'a Read,
    status: u16,
}

pub struct Observed {
    /// `None` if the command has not ended.
    code: Option<u8>,
    pub output: Output,
    /// The values of the pods afterwards.
    pods: Vec<String>,
    reads: BTreeSet<Read>,
}

impl Read {
    /// `None` for a write, for discovery, and for a query of Prometheus.
    pub fn of(request: &LoggedRequest) -> Option<Self> {
        let segments = request.path.split('/').collect::<Vec<_>>();
        let (["", "api", _, rest @ ..] | ["", "apis", _, _, rest @ ..]) = &segments[..] else { return None };
        let in_namespace = rest.strip_prefix(&["namespaces"]).and_then(|rest| rest.get(1..));
        let in_namespace = in_namespace.filter(|rest| !rest.is_empty());

        let (verb, resource) = match in_namespace.unwrap_or(rest) {
            _ if request.method != "GET" => return None,
            [resource] if request.is_watch() => ("watch", resource),
            [resource] => ("list", resource),
            [resource, _] => ("get", resource),
            _ => return None,
        };
        let group = if request.path.starts_with("/apis/metrics.k8s.io") { ".metrics.k8s.io" } else { "" };
        Some(Self { verb, resource: format!("{resource}{group}"), is_namespaced: in_namespace.is_some() })
    }
}

async fn observe(row: &Row, fault: Option<(&Read, u16)>) -> Observed {
    let Some((read, status)) = fault else { return observe_with(row, 0, |_| false).await };

    let failing = Some(read.clone());
    observe_with(row, status, move |request| Read::of(request) == failing).await
}

pub async fn observe_with(
    row: &Row,
    status: u16,
    fails: impl Fn(&LoggedRequest) -> bool + Send + Sync + 'static,
) -> Observed {
    let mut journey = row.scene.build().await;
    journey.sandbox.clear_requests();
    let error = StatusError::new(status, if status == 403 { "Forbidden" } else { "InternalError" }, MARK);
    journey.sandbox.intercept(Some(Arc::new(move |phase, request| {
        if phase == Phase::Before && fails(request) { Fault::Error(error.clone()) } else { Fault::None }
    })));

    let mut process = journey.spawn(row.line, "");
    let code = tokio::time::timeout(PATIENCE, &mut process).await.ok();

    let reads = journey.sandbox.requests().iter().filter_map(Read::of).collect();
    let mut pods = journey.sandbox.view().list("pods", "shop").into_iter().map(values_of).collect::<Vec<_>>();
    pods.sort();
    Observed { code, output: process.handle.output(), pods, reads }
}

impl Observed {
    fn documents(&self) -> Vec<Value> {
        serde_json::Deserializer::from_str(&self.output.stdout).into_iter().map_while(Result::ok).collect()
    }

    /// The last document, or the whole output if that is no JSON. Retries change its times, and what they name.
    fn answer(&self) -> String {
        static VOLATILE: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b[0-9a-f]{7,40}\b|/[\w./]*/clone").unwrap());
        let answer = self.documents().pop().map_or_else(|| self.output.stdout.clone(), |last| last.to_string());
        VOLATILE.replace_all(&answer, "").into_owned()
    }

    pub fn not_read(&self) -> Vec<Value> {
        self.documents().iter().flat_map(|document| items(&document["notRead"])).cloned().collect()
    }

    /// A command without JSON has only its stderr.
    fn names(&self, read: &Read, has_json: bool) -> bool {
        self.not_read().iter().any(|entry| entry["resource"] == read.resource)
            || !has_json && self.output.stderr.contains(&read.resource)
    }
}

impl Cell<'_> {
    fn fault(&self) -> Option<String> {
        let Self { row, control, read, status } = *self;
        let cell = paused_runtime().block_on(observe(row, Some((read, status))));

        let is_same = cell.code == control.code && cell.pods == control.pods && cell.answer() == control.answer();
        let has_failed = cell.code != control.code && cell.code.is_some_and(|code| ![0, 8, 10].contains(&code));
        let shows_error = cell.output.screen.contains(MARK);
        let is_partial_or_waiting = matches!(cell.code, None | Some(8));
        let is_right = is_same
            || has_failed
            || cell.names(read, row.line.contains("-o json"))
            || (is_partial_or_waiting && shows_error);
        let Observed { code, output, .. } = cell;
        (!is_right).then(|| format!("{}: {read:?} answers {status}; exit code {code:?}\n{}", row.line, output.screen))
    }
}

#[test]
fn no_failed_read_changes_a_result_in_silence() {
    let wanted = std::env::var("ROW").unwrap_or_default();
    let rows = ROWS.iter().filter(|row| row.line.contains(&wanted)).collect::<Vec<_>>();
    let controls = on_all_cores(&rows, |row| paused_runtime().block_on(observe(row, None)));

    let mut cells = Vec::new();
    for (row, control) in rows.iter().zip(&controls) {
        assert!(control.code != Some(2) && !control.reads.is_empty(), "{}: {}", row.line, control.output.screen);
        assert!(!control.output.screen.contains("notRead"), "{}: {}", row.line, control.output.screen);
        for read in &control.reads {
            cells.extend([403, 500].map(|status| Cell { row, control, read, status }));
        }
    }

    let stride = if is_full() || !wanted.is_empty() { 1 } else { SAMPLE_STRIDE };
    let cells = cells.into_iter().step_by(stride).collect::<Vec<_>>();
    let faults = on_all_cores(&cells, Cell::fault).into_iter().flatten().collect::<Vec<_>>();
    assert!(faults.is_empty(), "{} of {} cells are silent:\n{}", faults.len(), cells.len(), faults.join("\n"));
}
