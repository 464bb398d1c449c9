//! Tells the owners that sync the user's clone from those of other repositories.
//!
//! Another URL may be a mirror or a fork, so it alone proves nothing. It does once some live owner names a remote of the
//! clone more exactly, and the clone lacks the commit that the other one has synced.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::{Mutex, OnceCell};

use crate::cli::session::Session;
use crate::cluster::gitops;
use crate::repository::application_sources;
use crate::repository::git::Git;
use crate::repository::json::{items, string};
use crate::repository::live::{LiveSource, OwnerKind};
use crate::repository::remote_url::{UrlMatch, repository_path};

const APPLICATION: [&str; 3] = ["argoproj.io", "v1alpha1", "Application"];
const GIT_REPOSITORY: [&str; 3] = ["source.toolkit.fluxcd.io", "v1", "GitRepository"];

/// A clone beside one cluster.
#[derive(Clone)]
pub(crate) struct LocalClone {
    pub cluster_id: Option<String>,
    pub remotes: Vec<String>,
    git: Git,
    /// The best among all owners in the cluster.
    best_match: Arc<OnceCell<UrlMatch>>,
    has_commit: Arc<Mutex<BTreeMap<String, bool>>>,
}

impl LocalClone {
    pub(crate) async fn read(session: &Session, git: &Git) -> Self {
        Self {
            cluster_id: gitops::cluster_id(&session.connection).await,
            remotes: git.remotes().await,
            git: git.clone(),
            best_match: Arc::default(),
            has_commit: Arc::default(),
        }
    }

    /// The path of the repository that deploys the workload, if that is known to be another one.
    pub(crate) async fn other_repository(&self, session: &Session, live: &LiveSource) -> Option<String> {
        let mut owners = live.owners.iter().filter(|owner| OwnerKind::of(owner) != Some(OwnerKind::HelmRelease));
        let owner = owners.next().filter(|_| !self.remotes.is_empty())?;
        let urls = self.unconfirmed_urls(session, owner).await?;

        let own_match = self.match_of(&urls);
        let best_match = self.best_match.get_or_init(|| self.read_best_match(session)).await;
        (own_match < *best_match).then(|| repository_path(&urls[0]))
    }

    /// `None` if the owner syncs this clone, or if it does not say what it syncs.
    async fn unconfirmed_urls(&self, session: &Session, owner: &Value) -> Option<Vec<String>> {
        let is_application = OwnerKind::of(owner) == Some(OwnerKind::Application);
        let urls = git_urls(owner);
        if is_application && (urls.is_empty() || self.match_of(&urls) == UrlMatch::WholePath) {
            return None;
        }
        if self.has_synced_commit(owner).await {
            return None;
        }

        let urls = if is_application { urls } else { vec![flux_url(session, owner).await?] };
        (self.match_of(&urls) != UrlMatch::WholePath).then_some(urls)
    }

    fn match_of(&self, urls: &[String]) -> UrlMatch {
        urls.iter().map(|url| UrlMatch::best(url, &self.remotes)).max().unwrap_or(UrlMatch::None)
    }

    async fn has_synced_commit(&self, owner: &Value) -> bool {
        let status = &owner["status"];
        let revisions = items(&status["sync"]["revisions"]).iter();
        let revisions = revisions.chain([&status["sync"]["revision"], &status["lastAppliedRevision"]]);
        // Flux writes `BRANCH@sha1:COMMIT`.
        let commits = revisions.filter_map(|revision| string(revision).rsplit(':').next());
        let commits = commits.filter(|id| id.len() >= 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));

        let mut known = self.has_commit.lock().await;
        for commit in commits {
            if !known.contains_key(commit) {
                known.insert(commit.to_owned(), matches!(self.git.commit_of(commit).await, Ok(Some(_))));
            }
            if known[commit] {
                return true;
            }
        }
        false
    }

    async fn read_best_match(&self, session: &Session) -> UrlMatch {
        let (applications, repositories) = tokio::join!(
            gitops::list_specs(&session.connection, APPLICATION),
            gitops::list_specs(&session.connection, GIT_REPOSITORY)
        );

        let of_flux = repositories.iter().map(|repository| string(&repository["spec"]["url"]).to_owned());
        self.match_of(&applications.iter().flat_map(git_urls).chain(of_flux).collect::<Vec<_>>())
    }
}

/// Those of an Application, without the repositories of charts.
fn git_urls(owner: &Value) -> Vec<String> {
    let of_git = application_sources(owner).iter().filter(|source| source["chart"].is_null());
    let urls = of_git.filter_map(|source| source["repoURL"].as_str());
    urls.filter(|url| !url.starts_with("oci://")).map(str::to_owned).collect()
}

async fn flux_url(session: &Session, kustomization: &Value) -> Option<String> {
    let reference = Some(&kustomization["spec"]["sourceRef"]).filter(|source| source["kind"] == GIT_REPOSITORY[2])?;
    let namespace = reference["namespace"].as_str().or(kustomization["metadata"]["namespace"].as_str());

    let source =
        gitops::get_custom_resource(&session.connection, GIT_REPOSITORY, namespace, string(&reference["name"]));
    Some(source.await.ok()??["spec"]["url"].as_str()?.to_owned())
}
