//! Where recommendations come from: files, directories, standard input, addresses and `--set`.
//!
//! Everything ends as a validated [`Recommendation`] with the policy that was written beside it and where both came
//! from. Nothing here knows a cluster. What other tools write (a `VerticalPodAutoscaler`, a report of KRR) is a module each
//! that returns [`Wanted`].

mod amount;
mod autoscaler;
pub mod complaint;
pub mod document;
mod files;
mod krr;
mod krr_table;
mod krr_tree;
pub mod set;
pub mod text;
mod url;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read};

use serde::Serialize;

use self::complaint::{Complaint, Fault, Place, clean};
pub use self::files::Notice;
pub use self::url::{UrlError, is_url};
use crate::core::advice::Advice;
use crate::core::policy::PolicyPatch;
use crate::core::recommendation::{Recommendation, RecommendationError};
use crate::core::workload::WorkloadRef;

/// A recommendation as somebody wants it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub recommendation: Recommendation,
    /// What the source says about how to proceed; flags win over it.
    pub policy: PolicyPatch,
    pub origin: Origin,
    /// Whether the source itself names the namespace; otherwise it is the default one.
    pub namespaced: bool,
    /// Set where a tool made it: then it has to be fitted to the workload's template.
    pub advice: Option<Advice>,
}

/// Where a recommendation was written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// A file's name as it was given, an address without its secrets, `standard input` or `--set`.
    pub source: String,
    /// The YAML document it is in, from one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub document: Option<usize>,
    /// The line it begins on, from one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<usize>,
}

impl Origin {
    fn place(&self) -> Place {
        Place { line: self.line.unwrap_or(1), column: 1, width: 1 }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&clean(&self.source))?;
        self.line.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

/// Where the reader stands.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Here {
    /// For recommendations that name no namespace.
    pub namespace: String,
    /// It was named with `-n`: recommendations for other ones are not meant.
    pub is_given: bool,
    /// The context of the kubeconfig.
    pub context: Option<String>,
}

/// Which texts to read.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    /// The values of `-f`: files, directories, `-`, addresses.
    pub files: &'a [String],
    /// Look into the folders of a directory too.
    pub recursive: bool,
    /// Told what is waited for, and what is left out.
    pub notice: Notice,
    pub here: &'a Here,
    /// Somebody compares the containers with those that the workload has.
    pub checked: bool,
    /// Refuse a text of which something would be left out.
    pub strict: bool,
    /// The only workload that is asked for.
    pub named: Option<&'a WorkloadRef>,
}

/// What a text holds.
#[derive(Debug, Default)]
pub struct Found {
    pub wanted: Vec<Wanted>,
    /// Only of what other tools wrote: a file of our own is refused whole.
    pub unusable: Vec<Unusable>,
}

/// What a tool wrote and nobody can use.
#[derive(Debug)]
pub struct Unusable {
    /// `deployment/web`.
    pub who: String,
    pub why: Fault,
}

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Document(#[from] Box<Complaint>),
    #[error(transparent)]
    Set(#[from] set::SetError),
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
    #[error("directory {name} has no .yaml, .yml or .json file")]
    EmptyDirectory { name: String },
    #[error("{name} has what cannot be used: {what}")]
    Unusable { name: String, what: String },
    #[error(
        "{name} has no recommendation for namespace {namespace}, only for {others}: leave out -n, or name another one"
    )]
    Elsewhere { name: String, namespace: String, others: String },
    #[error("{name} holds no recommendation: write one of kind Recommendation, apiVersion {}", document::API_VERSION)]
    Nothing { name: String },
    #[error("-f - is given twice: standard input can be read once")]
    StdinTwice,
    #[error("{} in namespace {} is recommended for twice: {} and {}", .0.workload, .0.workload.namespace, .0.first, .0.second)]
    Twice(Box<Twice>),
}

/// One workload with two recommendations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Twice {
    pub workload: WorkloadRef,
    pub first: Origin,
    pub second: Origin,
}

/// Reads every recommendation that the `-f` arguments name, in their order: at least one, and no workload twice.
pub async fn load(sources: &Sources<'_>, stdin: &mut (dyn Read + Send)) -> Result<Vec<Wanted>, SourceError> {
    let (mut all, mut names) = (Found::default(), Vec::new());
    let mut add = |name: &str, text: &str| {
        let found = read_text(name, text, sources)?;
        all.wanted.extend(found.wanted);
        all.unusable.extend(found.unusable);
        names.push(clean(name));
        Ok::<_, SourceError>(())
    };
    let mut stdin = Some(stdin);
    for argument in sources.files {
        if argument == "-" {
            let stream = stdin.take().ok_or(SourceError::StdinTwice)?;
            let name = "standard input";
            add(name, &files::noticed(name, sources.notice, || files::read_stream(name, stream))?)?;
        } else if url::is_url(argument) {
            let (name, text) = url::read(argument).await?;
            add(&name, &text)?;
        } else {
            for path in files::expand(argument, sources.recursive)? {
                add(&path.to_string_lossy(), &files::read(&path, sources.notice)?)?;
            }
        }
    }
    let wanted = choose(all, &names.join(", "), sources)?;
    refuse_twice(&wanted)?;
    Ok(wanted)
}

/// The recommendation that the values of `--set` make for a workload.
pub fn from_set(texts: &[String], workload: WorkloadRef) -> Result<Wanted, SourceError> {
    let recommendation = Recommendation::new(workload, set::parse_all(texts)?).map_err(SourceError::Invalid)?;
    let origin = Origin { source: "--set".to_owned(), document: None, line: None };
    Ok(Wanted { recommendation, policy: PolicyPatch::default(), origin, namespaced: false, advice: None })
}

fn read_text(name: &str, text: &str, sources: &Sources<'_>) -> Result<Found, SourceError> {
    let found = match krr::read(name, text, sources).map_err(Box::new)? {
        Some(found) => found,
        None => document::read(name, text, &sources.here.namespace).map_err(Box::new)?,
    };
    if found.wanted.is_empty() && found.unusable.is_empty() {
        return Err(SourceError::Nothing { name: clean(name) });
    }
    Ok(found)
}

/// Of all that was read, what is meant here. What is left out is said, and an error when nothing remains.
fn choose(found: Found, name: &str, sources: &Sources<'_>) -> Result<Vec<Wanted>, SourceError> {
    let Found { wanted, mut unusable } = found;
    let Here { namespace, is_given, .. } = sources.here;
    // Who asks for one workload is told nothing of the others.
    unusable.retain(|one| sources.named.is_none_or(|named| one.who == named.to_string()));
    if !unusable.is_empty() {
        let what = summary(&unusable);
        if sources.strict || wanted.is_empty() {
            return Err(SourceError::Unusable { name: name.to_owned(), what });
        }
        (sources.notice)(&format!("left out of {name}: {what}"));
    }
    let is_meant = |one: &Wanted| !is_given || one.recommendation.workload.namespace == *namespace;
    let (here, others) = wanted.into_iter().partition::<Vec<_>, _>(is_meant);
    let elsewhere = others.iter().map(|one| one.recommendation.workload.namespace.as_str()).collect::<BTreeSet<_>>();
    let elsewhere = elsewhere.into_iter().collect::<Vec<_>>().join(", ");
    if here.is_empty() {
        return Err(SourceError::Elsewhere { name: name.to_owned(), namespace: namespace.clone(), others: elsewhere });
    }
    if !others.is_empty() && sources.named.is_none() {
        let count = others.len();
        (sources.notice)(&format!("left out of {name}: what is for other namespaces ({elsewhere}): {count}"));
    }
    Ok(here)
}

/// What is left out, in one line: each reason once, with how many it is about.
fn summary(unusable: &[Unusable]) -> String {
    const SHOWN: usize = 3;
    let mut reasons = BTreeMap::<&str, Vec<&str>>::new();
    for one in unusable {
        reasons.entry(&one.why.text).or_default().push(&one.who);
    }
    let more =
        |all: usize, word: &str| if all > SHOWN { format!(" and {} more{word}", all - SHOWN) } else { String::new() };
    let mut reasons = reasons.into_iter().collect::<Vec<_>>();
    reasons.sort_by_key(|(_, who)| std::cmp::Reverse(who.len()));
    let one = |(why, who): &(&str, Vec<&str>)| {
        let names = who.iter().take(SHOWN).copied().collect::<Vec<_>>().join(", ");
        format!("{names}{} ({why})", more(who.len(), ""))
    };
    let shown = reasons.iter().take(SHOWN).map(one).collect::<Vec<_>>().join("; ");
    let entries = if unusable.len() == 1 { "entry" } else { "entries" };
    format!("{} {entries}: {shown}{}", unusable.len(), more(reasons.len(), " reasons"))
}

/// Two files that disagree about one workload would make the order of files decide.
fn refuse_twice(wanted: &[Wanted]) -> Result<(), SourceError> {
    let mut seen = BTreeMap::new();
    for one in wanted {
        let workload = &one.recommendation.workload;
        if let Some(first) = seen.insert(workload, &one.origin) {
            return Err(SourceError::Twice(Box::new(Twice {
                workload: workload.clone(),
                first: first.clone(),
                second: one.origin.clone(),
            })));
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "tools_tests.rs"]
mod tools_tests;
