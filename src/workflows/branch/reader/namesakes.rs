//! Which workload a manifest without a namespace belongs to. Another team may have a workload of the same name.
//!
//! The namespace in the render, a live owner or a Helm release settles that. Without such evidence:
//!
//! | the selection | the name is enough for |
//! |---|---|
//! | lies in one namespace | the workload in that namespace |
//! | spans namespaces | the only candidate in the cluster, or those that the user has named or rolled this branch out to |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::BranchReader;
use crate::cli::ui::streams::say;
use crate::cluster::resources::workloads;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, spans_namespaces};
use crate::core::review::OwnRuns;
use crate::error::CommandResult;
use crate::repository::error::Absence;
use crate::workflows::branch::deployed::Problem;
use crate::workflows::branch::reader::SourceQuery;
use crate::workflows::selection::list_with_candidates;

/// What the command line says about which workloads are meant. The default is that of `-A`.
#[derive(Clone, Default)]
pub(crate) struct Chosen {
    /// Set if the selection lies in one namespace.
    pub namespace: Option<String>,
    pub workloads: BTreeSet<WorkloadRef>,
    /// `--require-canary`: the manifest may be deployed to every candidate, so the run of one rules out no other.
    pub needs_each_run: bool,
}

pub(crate) enum Identity {
    /// If the repository has a source for its name, that is its source.
    Certain,
    /// The source belongs to a workload in another namespace.
    Namesake,
    /// It is declared to get the values of its namesake in that namespace.
    Follower {
        leader: String,
    },
    Ambiguous(Problem),
}

/// What has been read so far. Each candidate asks about all others.
#[derive(Default)]
pub(super) struct Namesakes {
    of_kind: BTreeMap<WorkloadKind, Arc<[WorkloadRef]>>,
    is_matched_by_name: BTreeMap<WorkloadRef, bool>,
}

impl Chosen {
    pub(crate) fn in_namespace(namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..Self::default() }
    }

    pub(crate) fn named(workloads: &[WorkloadRef]) -> Self {
        let only = workloads.first().filter(|_| !spans_namespaces(workloads));
        Self {
            namespace: only.map(|first| first.namespace.clone()),
            workloads: workloads.iter().cloned().collect(),
            needs_each_run: false,
        }
    }

    fn includes(&self, workload: &WorkloadRef) -> bool {
        self.namespace.as_ref() == Some(&workload.namespace) || self.workloads.contains(workload)
    }
}

impl BranchReader {
    /// Names a workload of another repository, if the branch would change it in case that one is a mirror.
    pub(super) async fn name_if_mirror_would_count(&self, query: &SourceQuery) -> CommandResult<()> {
        let mut of_mirror = query.clone();
        let Some(repository) = of_mirror.live.other_repository.take() else { return Ok(()) };
        let Some(deployed) = self.default_deployed().await? else { return Ok(()) };

        let files = self.footprint(&self.head, &Arc::new(of_mirror)).await?.files;
        if !files.is_disjoint(&deployed.changed) {
            let warning =
                self.session.warning(format!("left out, because {}", Absence::SyncedElsewhere { repository }));
            say([warning.about([query.workload.label(true)])]);
        }
        Ok(())
    }

    pub(crate) async fn identify(&self, workload: &WorkloadRef, chosen: &Chosen) -> CommandResult<Identity> {
        if chosen.includes(workload) || workload.kind.is_custom() {
            return Ok(Identity::Certain);
        }
        if let Some(leader) = Box::pin(self.leader(workload)).await? {
            return Ok(Identity::Follower { leader });
        }
        if chosen.namespace.is_some() {
            return Ok(if self.is_matched_by_name(workload).await? { Identity::Namesake } else { Identity::Certain });
        }

        let all = Box::pin(self.workloads_of_kind(workload.kind)).await?;
        let others = all.iter().filter(|other| other.name == workload.name && *other != workload).collect::<Vec<_>>();
        if others.is_empty()
            || !self.is_matched_by_name(workload).await?
            || Box::pin(self.has_run_of_branch(workload)).await?
        {
            return Ok(Identity::Certain);
        }

        let mut namespaces = BTreeSet::from([workload.namespace.as_str()]);
        for other in others {
            if Box::pin(self.leader(other)).await?.is_some() {
                continue;
            }
            let has_better_claim = if self.is_matched_by_name(other).await? {
                namespaces.insert(&other.namespace);
                chosen.includes(other) || (!chosen.needs_each_run && Box::pin(self.has_run_of_branch(other)).await?)
            } else {
                let source = Box::pin(self.defining_files(other)).await?;
                source.is_some() && source == Box::pin(self.defining_files(workload)).await?
            };
            if has_better_claim {
                return Ok(Identity::Namesake);
            }
        }
        Ok(if namespaces.len() == 1 {
            Identity::Certain
        } else {
            Identity::Ambiguous(Problem::of_namesakes(&namespaces))
        })
    }

    /// The namespace that the workload's own is declared to follow, if the namesake there has the same files.
    async fn leader(&self, workload: &WorkloadRef) -> CommandResult<Option<String>> {
        let Ok(query) = self.query(workload).await? else { return Ok(None) };
        for namespace in self.with_commit(&self.head, move |head| head.leaders(&query)).await? {
            let leader = WorkloadRef { namespace, ..workload.clone() };
            if self.session.cluster.manifest(&leader).await?.is_none() {
                continue;
            }

            let Some(theirs) = Box::pin(self.defining_files(&leader)).await? else { continue };
            if Box::pin(self.defining_files(workload)).await?.is_none_or(|own| own.is_superset(&theirs)) {
                return Ok(Some(leader.namespace));
            }
        }
        Ok(None)
    }

    async fn defining_files(&self, workload: &WorkloadRef) -> CommandResult<Option<BTreeSet<String>>> {
        let Ok(query) = self.query(workload).await? else { return Ok(None) };
        self.with_commit(&self.head, move |head| head.defining_files(&query)).await
    }

    /// Whether a chart in the repository has the name of the one that has installed the workload.
    pub(crate) async fn has_chart_of(&self, workload: &WorkloadRef) -> CommandResult<bool> {
        let Ok(query) = Box::pin(self.query(workload)).await? else { return Ok(false) };
        self.with_commit(&self.head, move |head| head.has_chart_of(&query)).await
    }

    /// Those in the namespaces that the user may read.
    async fn workloads_of_kind(&self, kind: WorkloadKind) -> CommandResult<Arc<[WorkloadRef]>> {
        if let Some(known) = self.namesakes.lock().await.of_kind.get(&kind) {
            return Ok(known.clone());
        }

        let client = &self.session.connection.read;
        let all_namespaces = true;
        let listing = list_with_candidates(
            &self.session,
            all_namespaces,
            async || Ok(self.changed_namespaces(&BTreeSet::new()).await?.names),
            async |namespace: Option<&str>| Ok(workloads::list(client, kind, namespace, "").await?),
        );
        let listed: Arc<[_]> = match Box::pin(listing).await {
            Err(error) if error.is_forbidden() => Arc::default(),
            listed => listed?.items.into(),
        };
        self.namesakes.lock().await.of_kind.insert(kind, listed.clone());
        Ok(listed)
    }

    pub(crate) async fn is_matched_by_name(&self, workload: &WorkloadRef) -> CommandResult<bool> {
        if let Some(known) = self.namesakes.lock().await.is_matched_by_name.get(workload) {
            return Ok(*known);
        }

        let Ok(query) = Box::pin(self.query(workload)).await? else { return Ok(false) };
        let is_by_name = self.with_commit(&self.head, move |head| head.matches_only_by_name(&query)).await?;
        self.namesakes.lock().await.is_matched_by_name.insert(workload.clone(), is_by_name);
        Ok(is_by_name)
    }

    async fn has_run_of_branch(&self, workload: &WorkloadRef) -> CommandResult<bool> {
        let Some(deployed) = self.default_deployed().await? else { return Ok(false) };
        let Some(live) = self.session.cluster.get_cached(workload).await? else { return Ok(false) };
        // A record that cannot be read shows no choice.
        let record = self.session.record(&live).await.unwrap_or_default();

        let own = OwnRuns { commits: &deployed.own_commits, values: None };
        Ok(record.all_runs().iter().any(|run| own.contains(&run.started)))
    }
}
