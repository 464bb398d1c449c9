//! KRR reports (`krr simple -f json`, `yaml`, `csv` or `csv-raw`) as recommendations, one per workload.
//!
//! A report covers one or more whole clusters, so invalid entries and kinds that cannot be resized are skipped. If a
//! report covers several clusters, only the current context's entries are used.

pub(crate) mod structured;
pub(crate) mod table;

use std::collections::{BTreeMap, BTreeSet};

use super::diagnostic::{Diagnostic, InputError};
use super::{LoadedRecommendation, Origin, SourceContents, Sources, UnusableEntry, quantity};
use crate::core::base::digest::MAX_NAME_LEN;
use crate::core::base::quote::{escape_unprintable, quote, shorten};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::recommender::RecommenderOptions;
use crate::core::record::run::policy::PolicyPatch;

/// KRR's placeholders for a missing recommendation.
const NO_VALUE: [&str; 6] = ["", "?", "unset", "none", "null", "nan"];

/// One container of a report.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The entry's first line, starting at 1.
    pub line: usize,
    pub cluster: Option<String>,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub container: String,
    /// The recommended values, unparsed. A table has one for each of its value columns.
    pub values: Vec<(ResourceKey, String)>,
    /// Whether the row names its workload, instead of continuing the previous row.
    pub is_named: bool,
}

impl Scan {
    /// Such as `deployment/web`. A name that may be valid stays whole, because `TYPE/NAME` selects by it.
    fn label(&self) -> String {
        let name = if self.name.len() > MAX_NAME_LEN { shorten(&self.name) } else { self.name.clone() };
        format!("{}/{name}", shorten(&self.kind.to_lowercase()))
    }
}

/// Parses a KRR report. `None` if the text is not one.
pub(crate) fn read(source: &str, content: &str, sources: &Sources<'_>) -> Result<Option<SourceContents>, Diagnostic> {
    let scans = match table::read(content) {
        Some(scans) => Some(scans),
        None => structured::read(content).map_err(|error| error.in_source(source, content))?,
    };
    let convert = |scans| to_recommendations(source, scans, sources).map_err(|error| error.in_source(source, content));
    scans.map(convert).transpose()
}

fn to_recommendations(source: &str, mut scans: Vec<Scan>, sources: &Sources<'_>) -> Result<SourceContents, InputError> {
    retain_current_cluster(&mut scans, source, sources)?;
    let mut result = SourceContents::default();
    // Each workload's first usable line, and its containers.
    let mut workloads = BTreeMap::<WorkloadRef, (usize, ContainerResources)>::new();
    let mut seen = BTreeSet::new();
    for scan in scans {
        let line = scan.line;
        let label = scan.label();
        let unusable = |text: String| UnusableEntry {
            workload: label.clone(),
            namespace: scan.namespace.clone(),
            error: InputError::at_line(line, text),
        };
        let Some(kind) =
            WorkloadKind::VPA_AND_KRR_KINDS.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(&scan.kind))
        else {
            result.unusable.push(unusable(format!("a {} is not supported in reports", quote(&scan.kind))));
            continue;
        };
        // A totals row, a footer, or a continuation row displaced by sorting.
        if scan.container.is_empty() || scan.name.is_empty() {
            result.unusable.push(unusable(format!("line {line} is missing the workload or container name")));
            continue;
        }
        // A continuation row is assigned to the workload above it. Only a check of its container name can confirm that.
        if !scan.is_named && !sources.validates_containers {
            let text = format!(
                "container {} may belong to another workload named {}: this table omits the kind; use krr's csv-raw",
                quote(&scan.container),
                quote(&scan.name)
            );
            return Err(InputError::at_line(line, text));
        }
        let workload = WorkloadRef { kind, namespace: scan.namespace.clone(), name: scan.name };
        // A duplicate is an error even if this row has no values: the two rows may belong to different workloads.
        if !seen.insert((workload.clone(), scan.container.clone())) {
            let container = quote(&scan.container);
            let text =
                format!("container {container} of {label} is duplicated: rerun krr on one cluster with -f csv-raw");
            return Err(InputError::at_line(line, text));
        }
        match container_values(&workload, &scan.container, &scan.values) {
            Ok(values) => {
                let (_, containers) = workloads.entry(workload).or_insert((line, ContainerResources::new()));
                containers.insert(scan.container, values);
            }
            Err(text) => result.unusable.push(unusable(text)),
        }
    }
    for (workload, (line, containers)) in workloads {
        let recommendation =
            Recommendation::new(workload, containers).map_err(|error| InputError::at_line(line, error.to_string()))?;
        result.recommendations.push(loaded_from(source, line, recommendation));
    }
    Ok(result)
}

fn loaded_from(source: &str, line: usize, recommendation: Recommendation) -> LoadedRecommendation {
    LoadedRecommendation {
        comments: Vec::new(),
        recommendation,
        policy: PolicyPatch::default(),
        origin: Origin { source: source.to_owned(), document: None, line: Some(line) },
        has_namespace: true,
        recommender_options: Some(RecommenderOptions::default()),
    }
}

/// Keeps only the current context's entries. KRR names clusters by kubeconfig context.
fn retain_current_cluster(scans: &mut Vec<Scan>, source: &str, sources: &Sources<'_>) -> Result<(), InputError> {
    let clusters = scans.iter().filter_map(|scan| scan.cluster.as_deref()).collect::<BTreeSet<_>>();
    let cluster_names = clusters.iter().map(|cluster| quote(cluster)).collect::<Vec<_>>().join(", ");
    let (report, context) = (escape_unprintable(source), sources.scope.context.as_deref());
    if let Some(context) = context.filter(|context| clusters.contains(context)) {
        if clusters.len() > 1 {
            (sources.notice)(&format!("{report} covers {cluster_names}; using only {context:?}"));
        }
        scans.retain(|scan| scan.cluster.as_deref() == Some(context));
        return Ok(());
    }
    // Only warn: the context may have another name here, or the report may have been generated in-cluster.
    if let (Some(context), 1) = (context, clusters.len()) {
        (sources.notice)(&format!(
            "{report} covers the cluster {cluster_names}, not the current context {context:?}; using it anyway"
        ));
    }
    if clusters.len() < 2 {
        return Ok(());
    }
    let first = clusters.first().copied().unwrap_or_default();
    let contexts = clusters.iter().map(|cluster| escape_unprintable(cluster)).collect::<Vec<_>>().join(",");
    let text = format!(
        "this report covers several clusters ({cluster_names}): choose one with --context (or, for a rollout, several with --contexts {contexts}), or report on one with krr simple -c {first}"
    );
    Err(InputError { span: None, text })
}

/// A container's values, or the reason why they are unusable.
fn container_values(
    workload: &WorkloadRef,
    container: &str,
    given: &[(ResourceKey, String)],
) -> Result<Resources, String> {
    if given.is_empty() {
        return Err(table::no_value_column());
    }
    let mut values = Resources::default();
    for (key, text) in given {
        let value = parse_value(*key, text).map_err(|why| format!("container {}: {key}: {why}", quote(container)))?;
        values.set(*key, value);
    }
    if values.is_empty() {
        return Err("KRR has no values for a container".to_owned());
    }
    // Validate the container alone, so that an invalid one is skipped instead of failing the whole report.
    let containers = ContainerResources::from([(container.to_owned(), values)]);
    Recommendation::new(workload.clone(), containers).map_err(|error| error.to_string())?;
    Ok(values)
}

/// `None` for a placeholder.
fn parse_value(key: ResourceKey, text: &str) -> Result<Option<u64>, String> {
    if text.contains("E+") {
        return Err(format!("{} was rounded by a spreadsheet", quote(text)));
    }
    if NO_VALUE.contains(&text.to_ascii_lowercase().as_str()) { Ok(None) } else { quantity::parse(key, text).map(Some) }
}
