//! Turns names, `-l`, `--all`, `-n` and `-A` into workloads. `recommendations` and `branch` add what `-f` and `--from` name.
//!
//! `-A` first asks for the whole cluster. If the user may not list that, it asks for each namespace, which replaces
//! the failed list if the user may list the namespaces.

use std::collections::BTreeSet;

use futures::stream::{StreamExt as _, iter};

use crate::cli::args::selection::SelectionArgs;
use crate::cli::args::selector;
use crate::cli::args::workload::{namespace_of, parse_all};
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cluster::KubeLifecycle;
use crate::cluster::discovery::namespace_exists;
use crate::cluster::resources::namespaces;
use crate::core::model::failed_requests::Read;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::record::journal::Record;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::store::{ListedRecord, Store as _};

/// What could be read.
pub(crate) struct Listed<T> {
    pub items: Vec<T>,
    pub unread: Unread,
}

/// The part of a selection that could not be read.
#[derive(Clone, Default, Debug)]
pub(crate) struct Unread {
    pub namespaces: BTreeSet<String>,
    /// The user may not list the namespaces, so there may be more.
    pub has_unknown_namespaces: bool,
    /// The lists of the whole cluster that were forbidden.
    pub denied: BTreeSet<Read>,
}

impl Unread {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_unknown_namespaces && self.namespaces.is_empty()
    }

    /// Keeps only these namespaces, also in the list of what was not read, because no other one matters.
    pub(crate) fn restrict_to(&mut self, names: &BTreeSet<String>, session: &Session) {
        let is_irrelevant = |read: &Read| match read.namespace() {
            Some(name) => self.namespaces.contains(name) && !names.contains(name),
            None => self.denied.contains(read),
        };
        session.connection.failures().forget(is_irrelevant);

        self.namespaces.retain(|name| names.contains(name));
        self.has_unknown_namespaces = false;
    }
}

impl<T> Listed<T> {
    pub(crate) fn whole(items: Vec<T>) -> Self {
        Self { items, unread: Unread::default() }
    }
}

/// Calls `list` for the selected namespace, or with `-A` for all, which is `None`.
pub(crate) async fn list_in_scope<T>(
    session: &Session,
    all_namespaces: bool,
    list: impl AsyncFn(Option<&str>) -> CommandResult<Vec<T>>,
) -> CommandResult<Listed<T>> {
    list_with_candidates(session, all_namespaces, async || Ok(BTreeSet::new()), list).await
}

/// Like [`list_in_scope`], but if workloads are named, it calls `list` for each of their namespaces.
pub(crate) async fn list_selected<T>(
    args: &SelectionArgs,
    session: &Session,
    list: impl AsyncFn(Option<&str>) -> CommandResult<Vec<T>>,
) -> CommandResult<Listed<T>> {
    if !args.has_qualified_names() {
        return list_in_scope(session, args.all_namespaces, list).await;
    }

    let namespaces = args.names().iter().map(|word| namespace_of(word).unwrap_or(&session.connection.namespace));
    let mut items = Vec::new();
    for namespace in namespaces.collect::<BTreeSet<_>>() {
        items.extend(Box::pin(list(Some(namespace))).await?);
    }
    Ok(Listed::whole(items))
}

/// Like [`list_in_scope`]. `candidates` gives further namespaces to try, if the user may not list the whole cluster.
pub(crate) async fn list_with_candidates<T>(
    session: &Session,
    all_namespaces: bool,
    candidates: impl AsyncFnOnce() -> CommandResult<BTreeSet<String>>,
    list: impl AsyncFn(Option<&str>) -> CommandResult<Vec<T>>,
) -> CommandResult<Listed<T>> {
    let own = &session.connection.namespace;
    let log = session.connection.failures();
    let earlier = log.reads();
    let denial = match Box::pin(list((!all_namespaces).then_some(own))).await {
        Err(error) if all_namespaces && error.is_forbidden() => error,
        listed => return listed.map(Listed::whole),
    };

    let known = namespaces::list(&session.connection.read).await?;
    let mut listed = Listed::whole(Vec::new());
    listed.unread.has_unknown_namespaces = known.is_none();
    listed.unread.denied =
        log.reads().difference(&earlier).filter(|read| read.namespace().is_none()).cloned().collect();
    if known.is_some() {
        log.forget(|read| listed.unread.denied.contains(read));
    }

    let mut names = candidates().await?;
    names.extend(known.unwrap_or_else(|| vec![own.clone()]));

    let results = iter(&names).map(|name| Box::pin(list(Some(name)))).buffered(CONCURRENT_READS);
    for (name, result) in names.iter().zip(results.collect::<Vec<_>>().await) {
        match result {
            Err(error) if error.is_forbidden() => drop(listed.unread.namespaces.insert(name.clone())),
            result => listed.items.extend(result?),
        }
    }
    if listed.unread.namespaces.len() == names.len() { Err(denial) } else { Ok(listed) }
}

/// The named workloads, whether they exist or not, or else those of the list. Refuses labels that match nothing.
pub(crate) async fn workloads(args: &SelectionArgs, session: &Session) -> CommandResult<Listed<WorkloadRef>> {
    workloads_with_candidates(args, session, async || Ok(BTreeSet::new())).await
}

/// See [`list_with_candidates`].
pub(crate) async fn workloads_with_candidates(
    args: &SelectionArgs,
    session: &Session,
    candidates: impl AsyncFnOnce() -> CommandResult<BTreeSet<String>>,
) -> CommandResult<Listed<WorkloadRef>> {
    if !args.names().is_empty() {
        return Ok(Listed::whole(parse_all(args.names(), &session.connection.namespace)?));
    }

    let list = async |namespace: Option<&str>| matching(args, session, namespace).await;
    let listed = list_with_candidates(session, args.all_namespaces, candidates, list).await?;
    if listed.items.is_empty() && args.selector.is_some() {
        return Err(if listed.unread.is_empty() { no_match(args, session) } else { none_readable() });
    }
    Ok(listed)
}

/// For `--all`: the workloads whose record has something to do for the command. One whose record cannot be read is among
/// them, so that it gets an error of its own.
pub(crate) async fn recorded(
    args: &SelectionArgs,
    session: &Session,
    has_work: impl Fn(&Record) -> bool,
) -> CommandResult<Listed<WorkloadRef>> {
    let Listed { mut items, unread } = records(session, args.all_namespaces).await?;
    items.retain(|(_, stored)| stored.as_ref().ok().is_none_or(|stored| has_work(&stored.record)));
    if items.is_empty() && !args.all_namespaces {
        require_namespace(session).await?;
    }

    let kinds = args.kinds();
    let workloads = items.into_iter().map(|(owner, _)| owner.workload);
    let workloads = workloads.filter(|workload| kinds.as_ref().is_none_or(|kinds| kinds.contains(&workload.kind)));
    Ok(Listed { items: workloads.collect(), unread })
}

pub(crate) async fn records(session: &Session, all_namespaces: bool) -> CommandResult<Listed<ListedRecord>> {
    list_in_scope(session, all_namespaces, async |namespace: Option<&str>| Ok(session.store.list(namespace).await?))
        .await
}

/// A misspelled namespace has nothing to do either.
pub(crate) async fn require_namespace(session: &Session) -> CommandResult<()> {
    let namespace = &session.connection.namespace;
    if let Ok(Some(false)) = namespace_exists(&session.connection.read, namespace).await {
        return Err(PreflightError::NamespaceNotFound(namespace.clone()).into());
    }
    Ok(())
}

/// The workloads that have the selected types and labels, in one namespace or in all.
pub(crate) async fn matching(
    args: &SelectionArgs,
    session: &Session,
    namespace: Option<&str>,
) -> CommandResult<Vec<WorkloadRef>> {
    let listed = session.list_workloads(namespace, args.selector.as_deref().unwrap_or_default()).await;
    if let (Err(error), Some(text)) = (&listed, &args.selector)
        && !error.is_forbidden()
    {
        let lifecycle = KubeLifecycle::new(&session.connection, &session.field_manager);
        selector::validate(&lifecycle, &session.connection.namespace, text).await?;
    }

    let mut workloads = listed?;
    if let Some(kinds) = args.kinds() {
        workloads.retain(|workload| kinds.contains(&workload.kind));
    }
    Ok(workloads)
}

/// `namespace "shop"`, or `any namespace`.
pub(crate) fn scope_name(args: &SelectionArgs, session: &Session) -> String {
    if args.all_namespaces {
        "any namespace".to_owned()
    } else if args.has_qualified_names() {
        "the named namespaces".to_owned()
    } else {
        format!("namespace {:?}", session.connection.namespace)
    }
}

/// For an empty selection of which a part was not checked.
pub(crate) fn none_readable() -> CommandError {
    CommandError::from_message(ErrorKind::PartiallyDone, "nothing is selected in the namespaces that could be read")
}

pub(crate) fn no_match(args: &SelectionArgs, session: &Session) -> CommandError {
    let scope = scope_name(args, session);
    let message = match &args.selector {
        Some(selector) => format!("no workload in {scope} matches {selector}"),
        None => format!("there is no workload in {scope}"),
    };
    CommandError::refused(message).hint(Suggestion::kapr("status").in_all_namespaces())
}
