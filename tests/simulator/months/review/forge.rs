//! A bare remote with one pull request at a time, and the clone in which kapr runs. The world's own work tree stands for
//! everyone else: it stays on the deployed branch, and pushes whatever it commits.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;

use crate::months::steps::NAMES;
use crate::months::world::{Quantities, World, own_manifest, quantities};
use crate::world::GIT_SETTINGS;

const DEPLOYED: &str = "main";

#[derive(Clone)]
pub struct Forge {
    world: World,
    folder: Arc<TempDir>,
    /// The number of the current pull request; 0 before the first.
    number: usize,
}

/// One workload's values in the clone.
#[derive(Clone, Debug)]
pub struct Branch {
    pub base: Quantities,
    pub head: Quantities,
    /// At the tip of the deployed branch, as last fetched.
    pub deployed: Quantities,
    /// At the tip of the pushed branch, as last fetched.
    pub upstream: Quantities,
}

impl Forge {
    pub fn start(world: &World) -> Self {
        let forge = Self { world: world.clone(), folder: Arc::new(tempfile::tempdir().unwrap()), number: 0 };
        let remote = forge.remote().display().to_string();
        let clone = forge.clone_path().display().to_string();
        world.git(&["clone", "--quiet", "--template=", "--bare", ".", &remote]);
        world.git(&["clone", "--quiet", "--template=", &remote, &clone]);
        world.git(&["remote", "add", "origin", &remote]);
        for config in [forge.remote().join("config"), forge.clone_path().join(".git/config")] {
            let settings = std::fs::read_to_string(&config).unwrap() + GIT_SETTINGS;
            std::fs::write(config, settings).unwrap();
        }
        forge
    }

    fn remote(&self) -> PathBuf {
        self.folder.path().join("remote.git")
    }

    pub fn clone_path(&self) -> PathBuf {
        self.folder.path().join("clone")
    }

    fn team_path(&self) -> &Path {
        self.world.repository.path()
    }

    fn branch(&self) -> String {
        format!("review-{}", self.number)
    }

    pub const fn has_pull_request(&self) -> bool {
        self.number > 0
    }

    fn in_clone(&self, arguments: &[&str]) -> String {
        self.world.try_git(&self.clone_path(), arguments).unwrap()
    }

    /// The manifests of every workload at each of the commits.
    fn values_at(&self, folder: &Path, commits: &[&str]) -> Vec<Vec<Quantities>> {
        let names = &NAMES[..self.world.workloads];
        let blobs = commits.iter().flat_map(|commit| names.iter().map(move |name| format!("{commit}:{name}.json")));
        let blobs = blobs.collect::<Vec<_>>();
        let arguments = ["show"].into_iter().chain(blobs.iter().map(String::as_str)).collect::<Vec<_>>();
        let text = self.world.try_git(folder, &arguments).unwrap();
        let manifests = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        let values = manifests
            .map(|manifest| quantities(&own_manifest(&mut manifest.unwrap())["spec"]["template"]))
            .collect::<Vec<_>>();
        assert_eq!(values.len(), blobs.len());
        values.chunks(names.len()).map(<[_]>::to_vec).collect()
    }

    /// What the clone knows, by workload.
    pub fn read_clone(&self) -> Vec<Branch> {
        let deployed = format!("origin/{DEPLOYED}");
        let base = self.in_clone(&["merge-base", "HEAD", &deployed]);
        let values = self.values_at(&self.clone_path(), &[&base, "HEAD", &deployed, "@{upstream}"]);
        let branch = |workload: usize| Branch {
            base: values[0][workload].clone(),
            head: values[1][workload].clone(),
            deployed: values[2][workload].clone(),
            upstream: values[3][workload].clone(),
        };
        (0..self.world.workloads).map(branch).collect()
    }

    /// Whether the fetched upstream has every commit of HEAD.
    pub fn is_part_of_upstream(&self) -> bool {
        self.world.try_git(&self.clone_path(), &["merge-base", "--is-ancestor", "HEAD", "@{upstream}"]).is_ok()
    }

    /// Whether HEAD has the same files as the deployed branch, as last fetched.
    pub fn equals_deployed(&self) -> bool {
        self.in_clone(&["diff", "--name-only", "HEAD", &format!("origin/{DEPLOYED}")]).is_empty()
    }

    pub fn switch_to_deployed(&self) {
        self.in_clone(&["switch", "--quiet", "--force-create", DEPLOYED, &format!("origin/{DEPLOYED}")]);
    }

    pub fn switch_back(&self) {
        self.in_clone(&["switch", "--quiet", &self.branch()]);
    }

    pub fn create_branch(&mut self) {
        self.number += 1;
        self.fetch();
        self.in_clone(&["switch", "--quiet", "--no-track", "--create", &self.branch(), &format!("origin/{DEPLOYED}")]);
    }

    pub fn edit_in_clone(&self, workload: usize, change: impl FnOnce(&mut Value)) {
        self.world.edit_in(&self.clone_path(), workload, change);
    }

    pub fn is_pushed(&self) -> bool {
        self.head() == self.in_clone(&["rev-parse", "@{upstream}"])
    }

    pub fn head(&self) -> String {
        self.in_clone(&["rev-parse", "HEAD"])
    }

    /// Gives the clone's commits after this one the simulated time. Those of kapr have the real one.
    pub fn redate_since(&self, commit: &str) {
        self.in_clone(&["rebase", "--quiet", "--force-rebase", commit]);
    }

    pub fn fetch(&self) {
        self.in_clone(&["fetch", "--quiet"]);
    }

    /// Drops the commits that were not pushed.
    pub fn pull(&self) {
        self.fetch();
        self.in_clone(&["reset", "--quiet", "--hard", "@{upstream}"]);
    }

    /// Fails if a reviewer has pushed first.
    pub fn push(&self) -> Result<String, String> {
        self.world.try_git(&self.clone_path(), &["push", "--quiet", "--set-upstream", "origin", &self.branch()])
    }

    /// Publishes the team's commits on the deployed branch.
    pub fn push_deployed(&self) {
        self.world.git(&["push", "--quiet", "origin", DEPLOYED]);
    }

    /// Publishes the clone's commits on the deployed branch, where the next sync finds them.
    pub fn push_deployed_from_clone(&self) {
        self.in_clone(&["push", "--quiet", "origin", DEPLOYED]);
        self.world.git(&["pull", "--quiet", "--ff-only", "origin", DEPLOYED]);
    }

    /// Fetches the pushed branch into the team's repository, and returns its tip.
    fn fetch_branch(&self) -> String {
        self.world.git(&["fetch", "--quiet", "origin", &self.branch()]);
        self.world.try_git(self.team_path(), &["rev-parse", "FETCH_HEAD"]).unwrap()
    }

    /// A reviewer works on the pushed branch, in the world's work tree.
    pub fn as_reviewer(&self, work: impl FnOnce()) {
        self.world.git(&["switch", "--quiet", "--detach", &self.fetch_branch()]);
        work();
        self.world.git(&["push", "--quiet", "--force", "origin", &format!("HEAD:refs/heads/{}", self.branch())]);
        self.world.git(&["switch", "--quiet", DEPLOYED]);
    }

    /// For a reviewer: a workload's values at the merge base.
    pub fn base_values(&self, workload: usize) -> Quantities {
        let base = self.world.try_git(self.team_path(), &["merge-base", "HEAD", DEPLOYED]).unwrap();
        self.values_at(self.team_path(), &[&base]).remove(0).remove(workload)
    }

    pub fn rebase(&self) {
        self.as_reviewer(|| self.world.git(&["rebase", "--quiet", "--strategy-option=theirs", DEPLOYED]));
    }

    /// Whether the pushed branch is where the clone last saw it. `plan` does not ask the remote, but `adopt` does.
    pub fn is_branch_as_fetched(&self) -> bool {
        let pushed = self.world.try_git(&self.remote(), &["rev-parse", &self.branch()]).unwrap();
        pushed == self.in_clone(&["rev-parse", "@{upstream}"])
    }

    /// Squashes the pushed branch under a message of its own. False for a conflict, or if there is nothing to merge.
    pub fn squash(&self) -> bool {
        let tip = self.fetch_branch();
        self.commit_result_of(&["merge", "--quiet", "--squash", &tip], &format!("Right-size (#{})", self.number))
    }

    /// False without a merge, for a conflict, or if it is already reverted.
    pub fn revert_last_merge(&self) -> bool {
        self.commit_result_of(&["revert", "--no-commit", "HEAD^{/^Right-size}"], "Go back")
    }

    fn commit_result_of(&self, arguments: &[&str], message: &str) -> bool {
        let git = |arguments: &[&str]| self.world.try_git(self.team_path(), arguments).is_ok();
        let is_committed = git(arguments) && git(&["commit", "--quiet", "--message", message]);
        if is_committed {
            self.push_deployed();
        } else {
            self.world.git(&["reset", "--quiet", "--hard"]);
        }
        is_committed
    }
}
