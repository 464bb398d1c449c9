//! What `recommend` examines: named workloads, all of some types, or everything in scope.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{StreamExt as _, TryStreamExt as _, iter};

use super::RecommendArgs;
use crate::cli::args::workload::{namespace_of, parse_all, without_namespace};
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cluster::resources::namespaces;
use crate::core::model::resources::Amounts;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::recommend::Candidate;
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::plural;
use crate::workflows::selection::{Listed, list_selected};

#[derive(Default)]
pub(super) struct Selection {
    /// A namespace could not be read.
    pub is_partial: bool,
    pub candidates: Vec<Candidate>,
    /// What could not be read about each of the first candidates.
    pub workload_notes: Vec<Option<String>>,
    /// By namespace, the requests of the running pods in scope that belong to no candidate.
    pub other_pods: BTreeMap<String, Amounts>,
    /// How many of those pods have an owner of their own.
    short_lived_pods: usize,
    /// What could not be listed.
    pub notes: Vec<String>,
}

/// The positional arguments.
enum Arguments {
    Everything,
    Types {
        kinds: Vec<WorkloadKind>,
        has_cron_jobs: bool,
    },
    /// `workloads` is in a form that `parse_all` accepts.
    Names {
        workloads: Vec<String>,
        cron_jobs: Vec<String>,
    },
}

fn is_cron_job(resource_type: &str) -> bool {
    WorkloadKind::CronJob.is_spelled(resource_type)
}

impl Arguments {
    fn parse(words: &[String]) -> Self {
        let listed_kind = |name: &str| WorkloadKind::parse(name).filter(|kind| kind.rolls_out_template());
        match words {
            [] => Self::Everything,
            [types] if types.split(',').all(|name| is_cron_job(name) || listed_kind(name).is_some()) => {
                let kinds = types.split(',').filter_map(listed_kind).collect();
                Self::Types { kinds, has_cron_jobs: types.split(',').any(is_cron_job) }
            }
            [kind, names @ ..] if is_cron_job(kind) => Self::Names { workloads: Vec::new(), cron_jobs: names.to_vec() },
            _ => {
                let cron_job =
                    |word: &String| Some(word.split_once('/').filter(|(kind, _)| is_cron_job(kind))?.1.to_owned());
                let workloads = words.iter().filter(|word| cron_job(word).is_none()).cloned().collect();
                Self::Names { workloads, cron_jobs: words.iter().filter_map(cron_job).collect() }
            }
        }
    }
}

/// The arguments for one namespace, without it. `default` is that of a name that has none.
fn words_in(args: &RecommendArgs, namespace: &str, default: &str) -> CommandResult<Vec<String>> {
    let words = &args.selection.workload;
    if !args.selection.has_qualified_names() {
        return Ok(words.clone());
    }
    if let Some(word) = words.iter().find(|word| !word.contains('/')) {
        return Err(CommandError::usage(format!(
            "{word:?} names no workload: write TYPE/NAME, such as deployment/web"
        )));
    }

    let own = words.iter().filter(|word| namespace_of(word).unwrap_or(default) == namespace);
    Ok(own.map(|word| without_namespace(word).to_owned()).collect())
}

pub(super) fn has_names(args: &RecommendArgs) -> bool {
    matches!(Arguments::parse(&args.selection.workload), Arguments::Names { .. })
}

impl Selection {
    pub(super) async fn read(args: &RecommendArgs, session: &Session) -> CommandResult<Self> {
        let all_namespaces = args.selection.all_namespaces;
        let read = async |namespace: Option<&str>| Ok(vec![Self::read_in(args, session, namespace).await?]);
        let Listed { items, unread } = list_selected(&args.selection, session, read).await?;
        let mut selection = items.into_iter().reduce(Self::joined).unwrap_or_default();
        selection.is_partial = !unread.is_empty();

        if selection.candidates.is_empty() && selection.short_lived_pods == 0 {
            return Err(none_found(args, (!all_namespaces).then_some(&session.connection.namespace)));
        }
        selection.add_namespace_annotations(session).await;
        Ok(selection)
    }

    fn joined(mut self, other: Self) -> Self {
        self.workload_notes.resize(self.candidates.len(), None);
        self.candidates.extend(other.candidates);
        self.workload_notes.extend(other.workload_notes);
        self.notes.extend(other.notes);
        self.other_pods.extend(other.other_pods);
        self.short_lived_pods += other.short_lived_pods;
        self
    }

    async fn read_in(args: &RecommendArgs, session: &Session, namespace: Option<&str>) -> CommandResult<Self> {
        let (selector, preflight) = (args.selection.selector.as_deref().unwrap_or_default(), session.preflight());
        let mut selection = Self::default();
        let default = &session.connection.namespace;
        let of_names = namespace.unwrap_or(default);
        match Arguments::parse(&words_in(args, of_names, default)?) {
            Arguments::Names { workloads, cron_jobs } => {
                if let Err(error) = selection.add_named(&workloads, of_names, session).await {
                    selection.add_named_rows(&workloads, of_names, session).await?.ok_or(error)?;
                }
                selection.add_named_cron_jobs(&cron_jobs, of_names, session).await?;
            }
            Arguments::Types { kinds, has_cron_jobs } => {
                let mut references =
                    if kinds.is_empty() { Vec::new() } else { session.list_workloads(namespace, selector).await? };
                references.retain(|reference| kinds.contains(&reference.kind));
                selection.add_workloads(&references, false, session).await?;
                if has_cron_jobs {
                    selection.candidates.extend(preflight.cron_jobs(namespace, selector).await?);
                }
            }
            Arguments::Everything => {
                selection.add_workloads(&session.list_workloads(namespace, selector).await?, false, session).await?;
                selection.add_other_controllers(namespace, selector, session).await;
            }
        }
        Ok(selection)
    }

    async fn add_namespace_annotations(&mut self, session: &Session) {
        let names = self.candidates.iter().map(|one| one.subject.namespace.clone()).collect::<BTreeSet<_>>();
        let reads = iter(&names).map(|name| namespaces::annotations(&session.connection.read, name));
        let results = reads.buffered(CONCURRENT_READS).collect::<Vec<_>>().await;
        for (name, result) in names.iter().zip(results) {
            let annotations = result.unwrap_or_default();
            for candidate in self.candidates.iter_mut().filter(|one| one.subject.namespace == *name) {
                candidate.annotations = candidate.annotations.clone().or(&annotations);
            }
        }
    }

    async fn add_named(&mut self, words: &[String], namespace: &str, session: &Session) -> CommandResult<()> {
        self.add_workloads(&parse_all(words, namespace)?, true, session).await
    }

    /// Like `add_named`, where some words name the pods of an operator, as their row does. `None` if none does.
    async fn add_named_rows(
        &mut self,
        words: &[String],
        namespace: &str,
        session: &Session,
    ) -> CommandResult<Option<()>> {
        let words = match words {
            [kind, names @ ..] if !kind.contains('/') => names.iter().map(|name| format!("{kind}/{name}")).collect(),
            _ => words.to_vec(),
        };
        let listed = session.preflight().other_pods(Some(namespace), "", &[]).await;
        let mut rows = listed.unwrap_or_default().candidates;
        rows.retain(|row| words.iter().any(|word| row.subject.is_named_by(word)));
        if rows.is_empty() {
            return Ok(None);
        }
        let others = words.into_iter().filter(|word| !rows.iter().any(|row| row.subject.is_named_by(word)));
        self.add_named(&others.collect::<Vec<_>>(), namespace, session).await?;
        for mut row in rows {
            row.is_named = true;
            self.candidates.push(row);
        }
        Ok(Some(()))
    }

    async fn add_workloads(
        &mut self,
        references: &[WorkloadRef],
        is_named: bool,
        session: &Session,
    ) -> CommandResult<()> {
        session.start_informers(references.iter());
        let preflight = &session.preflight();
        let candidates = iter(references).map(|reference| async move {
            match preflight.candidate(reference).await {
                // The workload was deleted after it was listed.
                Err(PreflightFailure::NotFound(_)) if !is_named => Ok(None),
                result => result.map(Some),
            }
        });
        let candidates = candidates.buffered(CONCURRENT_READS).try_collect::<Vec<_>>().await?;
        (self.candidates, self.workload_notes) = candidates.into_iter().flatten().unzip();
        self.candidates.iter_mut().for_each(|candidate| candidate.is_named = is_named);
        Ok(())
    }

    async fn add_named_cron_jobs(&mut self, names: &[String], namespace: &str, session: &Session) -> CommandResult<()> {
        if names.is_empty() {
            return Ok(());
        }
        let mut cron_jobs = session.preflight().cron_jobs(Some(namespace), "").await?;
        cron_jobs.retain(|cron_job| names.contains(&cron_job.subject.name));
        if let Some(name) = names.iter().find(|name| cron_jobs.iter().all(|cron_job| cron_job.subject.name != **name)) {
            return Err(CommandError::refused(format!("cronjob {name:?} was not found in namespace {namespace:?}"))
                .hint(hint!["to list them: ", Suggestion::list("cronjobs", namespace)]));
        }
        self.candidates.extend(cron_jobs);
        Ok(())
    }

    /// Adds `CronJob`s and the pods of operators. A role that cannot list them still gets the workloads.
    async fn add_other_controllers(&mut self, namespace: Option<&str>, selector: &str, session: &Session) {
        let preflight = session.preflight();
        let (cron_jobs, others) = tokio::join!(
            preflight.cron_jobs(namespace, selector),
            preflight.other_pods(namespace, selector, &self.candidates)
        );
        let errors = [cron_jobs.as_ref().err(), others.as_ref().err()].into_iter().flatten();
        self.notes.extend(errors.map(|error| format!("not examined: {error}")));
        let others = others.unwrap_or_default();
        self.candidates.extend(cron_jobs.unwrap_or_default().into_iter().chain(others.candidates));
        (self.other_pods, self.short_lived_pods) = (others.requests, others.short_lived);
        if others.short_lived > 0 {
            self.notes.push(format!("not examined: {} with a short-lived owner", plural(others.short_lived, "pod")));
        }
    }
}

fn none_found(args: &RecommendArgs, namespace: Option<&str>) -> CommandError {
    let scope = namespace.map_or_else(|| "any namespace".to_owned(), |name| format!("namespace {name:?}"));
    let of_type = args.selection.workload.first().map_or_default(|types| format!(" of type {types}"));
    let labels = args.selection.selector.as_ref().map_or_default(|selector| format!(" with the labels {selector}"));
    let error = CommandError::refused(format!("no workloads{of_type}{labels} were found in {scope}"));
    if args.selection.all_namespaces { error } else { error.hint("name another namespace with -n, or use -A for all") }
}
