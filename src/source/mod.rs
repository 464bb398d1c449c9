//! Recommendation sources: files, directories, standard input, URLs and `--set`.
//!
//! Each yields a [`LoadedRecommendation`]: a validated [`Recommendation`] with its policy and origin. Each third-party
//! format (`VerticalPodAutoscaler`, KRR) has its own module. Nothing here accesses a cluster.
//!
//! Whatever it returns is valid. kapr's own format is strict; unusable entries from other tools are named and skipped.

pub(crate) mod diagnostic;
pub mod document;
mod files;
pub(crate) mod invisible;
pub(crate) mod krr;
pub(crate) mod quantity;
pub mod set;
mod sheet;
mod spreadsheet;
pub(crate) mod text;
mod url;
mod vpa;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read};
use std::path::Path;

use serde::Serialize;

use self::diagnostic::{Diagnostic, InputError};
pub use self::files::Notice;
pub(crate) use self::url::{UrlError, is_url};
use crate::core::base::name_list::name_list;
use crate::core::base::quote::escape_unprintable;
use crate::core::model::recommendation::{Recommendation, RecommendationError};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::recommender::RecommenderOptions;
use crate::core::record::journal::FLAGS_ORIGIN;
use crate::core::record::run::policy::PolicyPatch;

/// A recommendation loaded from a source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadedRecommendation {
    pub recommendation: Recommendation,
    /// The source's policy. Flags override it.
    pub policy: PolicyPatch,
    pub origin: Origin,
    /// Whether the source specifies the namespace.
    pub has_namespace: bool,
    /// Set for a recommender's output, which must be fitted to the workload's template.
    pub recommender_options: Option<RecommenderOptions>,
    /// The comment lines above its document, where `recommend` gives the reasons.
    pub comments: Vec<String>,
}

impl LoadedRecommendation {
    fn is_foreign_cron_job(&self) -> bool {
        self.recommender_options.is_some() && self.recommendation.workload.kind == WorkloadKind::CronJob
    }
}

/// The location of a recommendation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// A file name as given, a redacted URL, `standard input` or `--set`.
    pub source: String,
    /// The YAML document's number, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub document: Option<usize>,
    /// The first line, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<usize>,
}

const STANDARD_INPUT: &str = "standard input";

impl Origin {
    /// For a sentence. Only a file is known in the form `NAME:LINE`.
    pub(crate) fn in_words(&self) -> String {
        match self.line.filter(|_| self.source == STANDARD_INPUT) {
            Some(line) => format!("line {line} of {STANDARD_INPUT}"),
            None => self.to_string(),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape_unprintable(&self.source))?;
        self.line.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

/// The current namespace and context.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourceScope {
    /// The default for recommendations without a namespace.
    pub namespace: String,
    /// Whether `-n` was given, which filters out other namespaces.
    pub is_namespace_given: bool,
    /// The kubeconfig context.
    pub context: Option<String>,
}

/// The sources to load, and how.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Sources<'a> {
    /// The values of `-f`: files, directories, `-` or URLs.
    pub files: &'a [String],
    /// Where relative paths start.
    pub directory: &'a Path,
    /// Whether to descend into subdirectories.
    pub recursive: bool,
    /// Receives notices about blocked reads and skipped entries.
    pub notice: Notice,
    pub scope: &'a SourceScope,
    /// Whether the caller validates container names against the workload. If not, a KRR CSV row that names no
    /// workload is an error.
    pub validates_containers: bool,
    /// Whether to fail instead of skipping unusable entries.
    pub strict: bool,
    /// Whether the caller takes another tool's values that only new pods can get.
    pub takes_all_values: bool,
    /// The workloads named on the command line.
    pub named: &'a [WorkloadRef],
}

/// The contents of one source.
#[derive(Debug, Default)]
pub struct SourceContents {
    pub recommendations: Vec<LoadedRecommendation>,
    /// Only for third-party formats. An invalid kapr file is rejected as a whole.
    pub unusable: Vec<UnusableEntry>,
}

/// A skipped entry of a recommender's output.
#[derive(Debug)]
pub struct UnusableEntry {
    /// The workload, such as `deployment/web`.
    pub workload: String,
    /// Empty if a report omits it.
    pub namespace: String,
    pub error: InputError,
}

impl UnusableEntry {
    fn cron_job(LoadedRecommendation { recommendation, origin, .. }: LoadedRecommendation) -> Self {
        let text = "only `commit -f` with --all-values takes the values of a CronJob".to_owned();
        let error = InputError::at_line(origin.line.unwrap_or(1), text);
        Self { workload: recommendation.workload.to_string(), namespace: recommendation.workload.namespace, error }
    }

    fn may_be_in(&self, namespace: &str) -> bool {
        self.namespace.is_empty() || self.namespace == namespace
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Document(#[from] Box<Diagnostic>),
    #[error(transparent)]
    Set(#[from] set::SetError),
    /// The `--set` values parse, but do not form a valid recommendation.
    #[error("--set: {0}")]
    Invalid(RecommendationError),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("{name} does not exist")]
    Missing { name: String },
    #[error("cannot read {name}")]
    Unreadable {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("{name} is {size}: a recommendation file may be at most 256 MiB")]
    TooLarge { name: String, size: String },
    #[error("{name} is not a text file: line {line} is neither UTF-8 nor UTF-16; save it as UTF-8")]
    NotText { name: String, line: usize },
    #[error(
        "{name} is a text table, which kapr cannot read: export JSON instead, such as with `krr simple -f json` or `-o json`"
    )]
    TextTable { name: String },
    #[error("directory {name} has no .yaml, .yml or .json file")]
    EmptyDirectory { name: String },
    #[error("{name} has unusable entries: {summary}")]
    Unusable { name: String, summary: String },
    #[error("{name} has no recommendation for namespace {namespace}, only for {others}: omit -n, or use one of those")]
    OtherNamespaces { name: String, namespace: String, others: String },
    #[error("{name} contains no recommendation: expected kind Recommendation, apiVersion {}", document::API_VERSION)]
    Empty { name: String },
    #[error(
        "nothing to change: {name} is empty, as the output of `recommend` is if it has no new values, or has failed"
    )]
    EmptyInput { name: String },
    #[error("nothing to change: no row of {name} has a new amount")]
    NoNewAmounts { name: String },
    #[error("-f - is given twice: standard input can be read only once")]
    DuplicateStdin,
    #[error("{workload} in namespace {} has two recommendations: {first} and {second}", .workload.namespace)]
    Duplicate { workload: Box<WorkloadRef>, first: String, second: String },
}

/// Loads the recommendations of all `-f` arguments, in order. Fails if there are none, or two for one workload.
pub async fn load(
    sources: &Sources<'_>,
    stdin: &mut (dyn Read + Send),
) -> Result<Vec<LoadedRecommendation>, SourceError> {
    let (mut merged, mut names) = (SourceContents::default(), Vec::new());
    let mut add = |name: &str, text: &str| {
        let contents = read_text(name, text, sources)?;
        merged.recommendations.extend(contents.recommendations);
        merged.unusable.extend(contents.unusable);
        names.push(escape_unprintable(name));
        Ok::<_, SourceError>(())
    };
    let mut stdin = Some(stdin);
    for argument in sources.files {
        if argument == "-" {
            let stream = stdin.take().ok_or(SourceError::DuplicateStdin)?;
            let name = STANDARD_INPUT;
            add(name, &files::with_wait_notice(name, sources.notice, || files::read_stream(name, stream))?)?;
        } else if url::is_url(argument) {
            let (name, text) = url::read(argument).await?;
            add(&name, &text)?;
        } else {
            for path in files::expand(sources.directory, argument, sources.recursive)? {
                add(&path.to_string_lossy(), &files::read(sources.directory, &path, sources.notice)?)?;
            }
        }
    }
    let loaded = select_in_scope(merged, &names.join(", "), sources)?;
    reject_duplicates(&loaded)?;
    Ok(loaded)
}

/// Builds a recommendation from `--set` values.
pub(crate) fn from_set(texts: &[String], workload: WorkloadRef) -> Result<LoadedRecommendation, SourceError> {
    let recommendation = Recommendation::new(workload, set::parse_all(texts)?).map_err(SourceError::Invalid)?;
    let origin = Origin { source: FLAGS_ORIGIN.to_owned(), document: None, line: None };
    Ok(LoadedRecommendation {
        comments: Vec::new(),
        recommendation,
        policy: PolicyPatch::default(),
        origin,
        has_namespace: false,
        recommender_options: None,
    })
}

fn read_text(name: &str, text: &str, sources: &Sources<'_>) -> Result<SourceContents, SourceError> {
    if let Some(rows) = spreadsheet::read(name, text, &sources.scope.namespace) {
        let recommendations = rows.map_err(|error| Box::new(error.in_source(name, text)))?;
        if recommendations.is_empty() {
            return Err(SourceError::NoNewAmounts { name: escape_unprintable(name) });
        }
        return Ok(SourceContents { recommendations, unusable: Vec::new() });
    }

    let objects = |text: &str| document::read(name, text, &sources.scope.namespace);
    let (only_objects, rest) = document::split_objects(text).unzip();
    let contents = krr::read(name, rest.as_deref().unwrap_or(text), sources).and_then(|report| {
        let Some(report) = report else { return objects(text) };
        let mut contents = objects(&only_objects.unwrap_or_default())?;
        contents.recommendations.extend(report.recommendations);
        contents.unusable.extend(report.unusable);
        Ok(contents)
    });
    let contents = match contents {
        Err(_) if text::is_text_table(text) => return Err(SourceError::TextTable { name: escape_unprintable(name) }),
        Err(error) => {
            let of_header = table_error(text).map(|cause| cause.in_source(name, text));
            return Err(SourceError::Document(Box::new(of_header.unwrap_or(error))));
        }
        Ok(contents) => contents,
    };
    if contents.recommendations.is_empty() && contents.unusable.is_empty() {
        if invisible::has_cr_only_line_ends(text) {
            let error = InputError { span: None, text: invisible::CR_ONLY.to_owned() };
            return Err(SourceError::Document(Box::new(error.in_source(name, text))));
        }
        let name = escape_unprintable(name);
        return Err(if text.trim().is_empty() {
            SourceError::EmptyInput { name }
        } else {
            SourceError::Empty { name }
        });
    }
    Ok(contents)
}

/// Lists the columns that would work, for a table that has others.
fn table_error(text: &str) -> Option<InputError> {
    let is_structured = ["apiVersion", "\"scans\"", "scans:"].into_iter().any(|key| text.contains(key));
    if is_structured || krr::table::read(text).is_some() {
        return None;
    }

    let problem = if spreadsheet::has_name_columns(text) {
        "the table has no column of new amounts".to_owned()
    } else {
        let of_krr = krr::table::header_problem(text);
        of_krr.or_else(|| sheet::is_table(text).then(|| "kapr does not know the columns of this table".to_owned()))?
    };
    Some(InputError { span: None, text: format!("{problem}; {}", spreadsheet::expected_columns()) })
}

/// Filters by namespace and reports skipped entries. Fails if all entries are unusable or for other namespaces.
/// `name` lists all sources, for messages.
fn select_in_scope(
    contents: SourceContents,
    name: &str,
    sources: &Sources<'_>,
) -> Result<Vec<LoadedRecommendation>, SourceError> {
    let SourceContents { mut recommendations, mut unusable } = contents;
    if !sources.takes_all_values {
        unusable
            .extend(recommendations.extract_if(.., |loaded| loaded.is_foreign_cron_job()).map(UnusableEntry::cron_job));
    }
    let SourceScope { namespace, is_namespace_given, .. } = sources.scope;
    // The namespace and workload of each entry that -n excludes, usable or not.
    let mut excluded = BTreeSet::new();
    if *is_namespace_given {
        let namespaces = sources.named.iter().map(|named| &named.namespace).chain([namespace]).collect::<BTreeSet<_>>();
        for loaded in
            recommendations.extract_if(.., |loaded| !namespaces.contains(&loaded.recommendation.workload.namespace))
        {
            let workload = &loaded.recommendation.workload;
            excluded.insert((workload.namespace.clone(), workload.to_string()));
        }
        for entry in unusable.extract_if(.., |entry| !namespaces.iter().any(|name| entry.may_be_in(name))) {
            excluded.insert((entry.namespace, entry.workload));
        }
    }
    // If a workload is named, ignore problems with the others.
    if !sources.named.is_empty() {
        unusable.retain(|entry| {
            sources.named.iter().any(|named| entry.workload == named.to_string() && entry.may_be_in(&named.namespace))
        });
    }
    if !unusable.is_empty() {
        let summary = summarize(&unusable);
        if sources.strict || recommendations.is_empty() {
            return Err(SourceError::Unusable { name: name.to_owned(), summary });
        }
        (sources.notice)(&format!("skipped from {name}: {summary}"));
    }
    if excluded.is_empty() {
        return Ok(recommendations);
    }
    let others = excluded.iter().map(|(namespace, _)| escape_unprintable(namespace)).collect::<BTreeSet<_>>();
    let others = others.into_iter().collect::<Vec<_>>().join(", ");
    if recommendations.is_empty() {
        return Err(SourceError::OtherNamespaces { name: name.to_owned(), namespace: namespace.clone(), others });
    }
    if sources.named.is_empty() {
        let count = excluded.len();
        let noun = if count == 1 { "recommendation" } else { "recommendations" };
        (sources.notice)(&format!("skipped from {name}: {count} {noun} for other namespaces ({others})"));
    }
    Ok(recommendations)
}

/// Summarizes skipped entries in one line, grouped by reason.
fn summarize(unusable: &[UnusableEntry]) -> String {
    const MAX_LISTED: usize = 3;
    let mut workloads_by_reason = BTreeMap::<&str, Vec<&str>>::new();
    for entry in unusable {
        workloads_by_reason.entry(&entry.error.text).or_default().push(&entry.workload);
    }
    let mut reasons = workloads_by_reason.into_iter().collect::<Vec<_>>();
    reasons.sort_by_key(|(_, workloads)| std::cmp::Reverse(workloads.len()));
    let describe = |(reason, workloads): &(&str, Vec<&str>)| format!("{} ({reason})", name_list(workloads, MAX_LISTED));
    let shown = reasons.iter().take(MAX_LISTED).map(describe).collect::<Vec<_>>().join("; ");
    let entries = if unusable.len() == 1 { "entry" } else { "entries" };
    let more = (reasons.len() > MAX_LISTED).then(|| format!(" and {} more reasons", reasons.len() - MAX_LISTED));
    format!("{} {entries}: {shown}{}", unusable.len(), more.unwrap_or_default())
}

/// Rejects duplicates, which would make the result depend on file order.
fn reject_duplicates(loaded: &[LoadedRecommendation]) -> Result<(), SourceError> {
    let mut seen = BTreeMap::new();
    for entry in loaded {
        let workload = &entry.recommendation.workload;
        if let Some(first) = seen.insert(workload, &entry.origin) {
            let (first, second) = (first.to_string(), entry.origin.to_string());
            return Err(SourceError::Duplicate { workload: Box::new(workload.clone()), first, second });
        }
    }
    Ok(())
}

impl LoadedRecommendation {
    /// Applies `--requests-only`, which the source's policy can also ask for. `None` if no value is left.
    pub(crate) fn restricted(mut self, requests_only: bool) -> Option<Self> {
        if !requests_only && self.policy.requests_only != Some(true) {
            return Some(self);
        }

        let requests = self.recommendation.containers().settings().filter(|value| !value.slot.key.is_limit()).collect();
        self.recommendation = Recommendation::new(self.recommendation.workload.clone(), requests).ok()?;
        self.policy.requests_only = Some(true);
        if let Some(options) = &mut self.recommender_options {
            options.proportional_limits.clear();
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod recommender_tests;
