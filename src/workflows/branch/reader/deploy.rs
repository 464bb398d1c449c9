//! What a deploy applies to a workload that the branch need not change: the merge, which has the deployed branch's commits.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::BranchReader;
use super::file_sets::FileSet;
use super::releases::DeployedReleases;
use crate::cli::session::{Session, read_concurrently};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::rollout::adopt::StaleTemplate;
use crate::error::CommandResult;
use crate::repository::committed::{Rendition, SourceQuery};
use crate::repository::error::PlacementError;
use crate::repository::images::OtherImage;
use crate::repository::json;
use crate::repository::live::LiveSource;
use crate::workflows::branch::forecast::{Source, Watched};
use crate::workflows::live_source::{live_source, with_owners};
use crate::workflows::operated::cron_jobs_in;

/// A workload as the merge renders it.
pub(crate) struct MergedManifest {
    pub values: ContainerResources,
    /// `null` for a chart that is not rendered.
    pub object: Value,
    /// Apart from the values, the live template has what it renders.
    pub has_live_fields: bool,
    /// The files that its source may read at HEAD.
    pub files: FileSet,
}

/// What a deploy of HEAD would take back, because the deployed branch has moved on.
pub(crate) struct TakenBack {
    /// For a message.
    pub fields: Vec<String>,
    pub template: StaleTemplate,
    pub of_checkout: ContainerResources,
    pub of_merge: ContainerResources,
    /// The pod template before the deploy.
    pub live: Value,
    /// The workload before the deploy.
    pub source: LiveSource,
    /// Such as `origin/main`.
    pub deployed_branch: String,
}

/// What a command must name to deploy a workload from HEAD.
pub(crate) struct DeployInputs {
    pub files: BTreeSet<String>,
    pub release: Option<String>,
    /// That of its release, if it has one.
    pub namespace: String,
}

impl BranchReader {
    /// `None` if the merge has no source of the workload.
    pub(crate) async fn merged_manifest(
        &self,
        workload: &WorkloadRef,
    ) -> CommandResult<Result<Option<MergedManifest>, PlacementError>> {
        let query = match self.deploy_query(workload).await? {
            Ok(query) => query,
            Err(error) => return Ok(Err(error)),
        };

        Ok(match self.render_merge(&query).await? {
            Ok(merged) => Ok(Some(MergedManifest {
                has_live_fields: merged.has_other_fields_of(&query.live.workload),
                files: self.shared(&self.footprint(&self.head, &query).await?.files),
                object: merged.manifest().clone(),
                values: merged.values,
            })),
            Err(PlacementError::Absent { .. }) => Ok(None),
            Err(error) => Err(error),
        })
    }

    /// Whether the merge may have something for this listed workload that is not deployed. Reads only its owners.
    pub(crate) async fn may_await_deploy(
        &self,
        workload: &WorkloadRef,
        object: Value,
        releases: &DeployedReleases,
    ) -> CommandResult<bool> {
        let live = with_owners(&self.session, Some(&self.clone), object).await;
        let Ok(query) = self.query_of(workload, live).await? else { return Ok(true) };
        if !self.reaches(releases, &query).await? {
            return Ok(false);
        }
        let query = self.with_likeliest_source(query).await?;
        match self.render_merge(&query).await? {
            Ok(merged) if merged.is_deployed_to(&query.live.workload) => Ok(false),
            Err(PlacementError::Absent { .. }) => Ok(false),
            Ok(_) | Err(_) => self.with_commit(&self.head, move |head| !head.matches_only_by_name(&query)).await,
        }
    }

    /// Whether a template that has changed during a deploy may have got that change from this repository. The reader's
    /// own session has the workload from before the deploy, and `later` from after it.
    pub(crate) async fn may_have_deployed(&self, watched: &Watched, later: &Session) -> CommandResult<bool> {
        let workload = &watched.live.reference;
        let Ok(query) = self.deploy_query(workload).await? else { return Ok(true) };
        let after = live_source(later, None, workload).await?;
        // The command may have flags or commits that no render has, or apply the checkout in place of the merge.
        let was_applied = after.was_applied_since(&query.live);
        let merged = match self.render_merge(&query).await? {
            Ok(merged) => merged,
            Err(PlacementError::Absent { .. }) => return Ok(was_applied && self.has_chart_of(workload).await?),
            Err(_) => return Ok(watched.source != Source::OfNamesake),
        };

        let is_rendered = merged.may_have_changed(&query.live.workload, &after.workload);
        if watched.source == Source::OfNamesake {
            return Ok(is_rendered && merged.is_deployed_to(&after.workload));
        }
        Ok(is_rendered || was_applied)
    }

    pub(crate) async fn other_image(&self, workload: &WorkloadRef) -> CommandResult<Option<OtherImage>> {
        let Ok(query) = self.deploy_query(workload).await? else { return Ok(None) };
        let merged = self.render_merge(&query).await?.ok().filter(|merged| !merged.is_approximate());
        Ok(merged.and_then(|merged| OtherImage::find(merged.manifest(), &query.live.workload)))
    }

    /// `None` if HEAD lacks nothing, or if kapr cannot tell.
    pub(crate) async fn taken_back(&self, workload: &WorkloadRef) -> CommandResult<Option<TakenBack>> {
        let Ok(query) = self.deploy_query(workload).await? else { return Ok(None) };
        let Some(deployed) = self.deployed(&query).await?.ok().filter(|deployed| deployed.has_advanced()) else {
            return Ok(None);
        };

        // After a conflict, the tip stands in for the merge, and lacks the branch's own changes.
        let older = if deployed.merge.is_some() { &self.head } else { &deployed.base };
        let Ok(older) = self.render(older, &query, None).await? else { return Ok(None) };
        let Ok(newer) = self.render_merge(&query).await? else { return Ok(None) };

        let fields = older.lacks_of(&newer);
        let [of_checkout, of_merge] = [&older, &newer].map(|one| json::template(one.manifest()).clone());
        Ok((!fields.is_empty()).then(|| TakenBack {
            fields,
            template: StaleTemplate { of_checkout, of_merge },
            of_checkout: older.values,
            of_merge: newer.values,
            live: json::template(&query.live.workload).clone(),
            source: query.live.clone(),
            deployed_branch: deployed.branch.name(),
        }))
    }

    /// `None` if HEAD does not render the workload.
    pub(crate) async fn deploy_inputs(&self, workload: &WorkloadRef) -> CommandResult<Option<DeployInputs>> {
        let Ok(query) = self.deploy_query(workload).await? else { return Ok(None) };
        let Ok(rendition) = self.render(&self.head, &query, None).await? else { return Ok(None) };

        Ok(Some(DeployInputs {
            files: self.with_commit(&self.head, move |head| head.inputs_of(&rendition)).await?,
            release: query.live.release_name().map(str::to_owned),
            namespace: query.live.release_namespace().unwrap_or(&workload.namespace).to_owned(),
        }))
    }

    /// Those of these namespaces, and of the others in which the checkout changes one.
    pub(crate) async fn cron_jobs(&self, namespaces: &BTreeSet<String>) -> CommandResult<BTreeSet<WorkloadRef>> {
        let mut namespaces = namespaces.clone();
        if let Some(deployed) = self.default_deployed().await? {
            let changed = self.changed_objects(&deployed).await?;
            let cron_jobs = changed.keys().filter(|object| object.kind == WorkloadKind::CronJob.name());
            namespaces.extend(cron_jobs.filter_map(|object| object.namespace.clone()));
        }

        let lists = namespaces.iter().map(async |namespace| Ok(cron_jobs_in(&self.session, namespace).await));
        Ok(read_concurrently(lists).await?.into_iter().flatten().collect())
    }

    pub(crate) async fn is_undo(&self) -> CommandResult<bool> {
        Ok(self.default_deployed().await?.is_some_and(|deployed| deployed.is_only_undone()))
    }

    async fn deploy_query(&self, workload: &WorkloadRef) -> CommandResult<Result<Arc<SourceQuery>, PlacementError>> {
        match self.query(workload).await? {
            Ok(query) => self.with_likeliest_source(query).await.map(Ok),
            Err(error) => Ok(Err(error)),
        }
    }

    /// The check of a deploy edits nothing, so a candidate that is merely likely is better than none.
    async fn with_likeliest_source(&self, mut query: Arc<SourceQuery>) -> CommandResult<Arc<SourceQuery>> {
        let at_head = Box::pin(self.identify_at(&self.head, &mut query)).await?;
        let Err(PlacementError::UnknownSource(question)) = at_head else { return Ok(query) };

        Ok(question.likeliest().map_or(query.clone(), |candidate| Arc::new(query.assuming(candidate.clone()))))
    }

    async fn render_merge(&self, query: &Arc<SourceQuery>) -> CommandResult<Result<Rendition, PlacementError>> {
        let at_head = self.render(&self.head, query, None).await?;
        let Some(deployed) = self.deployed(query).await?.ok().filter(|deployed| deployed.has_advanced()) else {
            return Ok(at_head);
        };

        // However a conflict is resolved, a manifest that the branch leaves alone is that of the deployed branch.
        let merge = deployed.merge.as_ref().map_or(&deployed.branch.commit, |merge| &merge.tree);
        self.render(merge, query, at_head.as_ref().ok()).await
    }
}
