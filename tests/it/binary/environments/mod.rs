//! `commit -f`, and every `commit` that it suggests, in generated repositories with nearly identical environments.
//!
//! With `SEED`, the output is printed even if it passes.

mod cluster;
mod hints;
mod oracle;
mod repository;
mod scenario;
#[cfg(unix)]
mod steps;
#[cfg(unix)]
mod team;
mod together;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::{Value, json};

use self::hints::{Attempt, true_answer};
use self::oracle::{CONTAINER, Render, Renders, render_all, text};
use self::repository::{URL, yaml};
use self::scenario::{Feature, Scenario};
use super::process::TestDir;
use super::repository::Tree;
use crate::support::effort::seeds_or;

/// The most hints that the user follows in a row.
const MAX_HINTS: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Violation {
    CommitChangesAnotherEnvironment,
    HintChangesAnotherEnvironment,
    /// The live environment lacks a verified value, or has another change.
    WrongLiveRender,
    /// A command has neither a result nor a refusal, or the repository no longer renders.
    Broken,
    /// The owner is in a file that kapr may edit, and yet the first command has not verified an edit.
    NoVerifiedEdit,
    /// Neither has a command that it suggests.
    NotVerifiedAfterHint,
    /// It is not offered, its command fails or edits more than `.kapr.yaml`, or the question comes again.
    TrueAnswerFails,
}

/// One scenario's commands, and what they did wrong.
struct Trial {
    scenario: Scenario,
    workdir: TestDir,
    tree: Tree,
    tried: BTreeSet<Vec<String>>,
    /// The workloads that the first command or one of its hints has verified.
    verified: BTreeSet<String>,
    violations: BTreeSet<Violation>,
    log: Vec<String>,
}

impl Trial {
    fn new(scenario: Scenario) -> Self {
        let workdir = TestDir::new();
        workdir.put(".gitconfig", "[user]\nname = Ana\nemail = ana@example.com\n");
        let proposals = scenario.proposals();
        for (name, proposal) in scenario.workloads.iter().zip(&proposals) {
            workdir.put(&format!("{name}.yaml"), proposal);
        }
        workdir.put("all.yaml", proposals.join("---\n"));

        let files = scenario.files();
        let files = files.iter().map(|(file, text)| (file.as_str(), text.as_str())).collect::<Vec<_>>();
        let tree = Tree::new(&workdir, "shop", &files);
        tree.git(&["remote", "add", "origin", URL]);

        Self {
            scenario,
            workdir,
            tree,
            tried: BTreeSet::new(),
            verified: BTreeSet::new(),
            violations: BTreeSet::new(),
            log: Vec::new(),
        }
    }

    async fn run(&mut self) {
        let scenario = &self.scenario;
        let mut renders = render_all(scenario, &self.tree.root);
        let cluster = cluster::start(scenario, &self.tree.root, &renders).await;
        self.workdir.put("config", cluster.served.kubeconfig());

        if scenario.has(Feature::UndeployedCommit) {
            self.commit_after_deploy();
            renders = render_all(scenario, &self.tree.root);
        }
        self.tree.git(&["update-ref", "refs/remotes/origin/main", "HEAD"]);
        self.tree.git(&["switch", "--quiet", "--create", "resize"]);

        // The patch repeats the deployed resources, so the workloads render as before.
        if scenario.has(Feature::PatchedOwner) {
            let container = renders[scenario.live].workloads["api"].pointer(CONTAINER).unwrap();
            self.tree.put(&scenario.owner_file(scenario.live), &yaml(&scenario.patched_owner(&container["resources"])));
            self.tree.git(&["commit", "--quiet", "--all", "--message=Give api its own patch"]);
        }

        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.propose(&renders))) {
            self.report(Violation::Broken, panic.downcast_ref::<String>().map_or("a panic", String::as_str));
        }
    }

    /// Git counts whole seconds, so the commit is dated ahead.
    fn commit_after_deploy(&self) {
        let mut ahead = self.scenario.clone();
        ahead.is_ahead_of_cluster = true;
        for (file, text) in ahead.files() {
            self.tree.put(&file, &text);
        }

        let date = jiff::Timestamp::now().as_second() + 60;
        let mut git = std::process::Command::new("git");
        git.current_dir(&self.tree.root).env("GIT_COMMITTER_DATE", format!("{date} +0000"));
        git.args(["-c", "user.name=Ana", "-c", "user.email=ana@example.com", "-c", "commit.gpgsign=false"]);
        assert!(
            git.args(["commit", "--quiet", "--all", "--message=Change the mail server"]).status().unwrap().success()
        );
    }

    /// Gives the true answer to each question.
    fn explore_answering(&mut self, attempt: &Attempt, renders: &Renders) {
        let result = self.explore(attempt, renders, 0);
        let args = match true_answer(&self.scenario, &result) {
            None => return,
            Some(Ok(args)) => args,
            Some(Err(offered)) => return self.report(Violation::TrueAnswerFails, &format!("only {offered}")),
        };

        let args = std::iter::once("commit").chain(args.iter().map(String::as_str)).collect::<Vec<_>>();
        let output = self.workdir.run_in(&self.tree.root, &args);
        self.log.push(format!("$ kubectl kapr {}\n{}", args.join(" "), output.stderr));
        let is_only_saved = self.tree.git(&["show", "--format=", "--name-only"]) == ".kapr.yaml\n";

        let result = self.explore(attempt, renders, 0);
        if output.code != Some(0) || !is_only_saved || true_answer(&self.scenario, &result).is_some() {
            self.report(Violation::TrueAnswerFails, &args.join(" "));
        }
    }

    /// `--strict` turns an edit that is not verified into a refusal, which may have a command.
    fn propose(&mut self, renders: &Renders) {
        for flags in ["", "--strict"] {
            self.explore_answering(&Attempt::propose("all", flags, ""), renders);
            if !self.scenario.can_be_verified() || self.verified.len() == self.scenario.workloads.len() {
                return;
            }
        }
        self.report(Violation::NotVerifiedAfterHint, &format!("only {:?}", self.verified));
    }

    /// Checks one command and each that it suggests, and then restores the repository. Returns its result.
    fn explore(&mut self, attempt: &Attempt, before: &Renders, depth: usize) -> Value {
        let start = self.tree.git(&["rev-parse", "HEAD"]);
        let args = std::iter::once("commit").chain(attempt.args.iter().map(String::as_str)).collect::<Vec<_>>();
        let output = self.workdir.run_in(&self.tree.root, &args);
        self.tree.git(&["add", "--all"]);
        let diff = self.tree.git(&["diff", "--unified=1", start.trim()]);
        self.log.push(format!("$ kubectl kapr commit {}\n{}{diff}", attempt.args.join(" "), output.stderr));

        let result = serde_json::from_str::<Value>(&output.stdout).unwrap_or_default();
        let is_refused_hint = depth > 0 && output.code == Some(7);
        if result.is_null() && !is_refused_hint {
            self.report(Violation::Broken, &format!("no JSON, and exit code {:?}", output.code));
        }

        let changed = (!diff.is_empty()).then(|| render_all(&self.scenario, &self.tree.root));
        let after = changed.as_ref().unwrap_or(before);
        let items = result["items"].as_array().map_or(&[][..], Vec::as_slice);
        let verified = items.iter().filter(|item| item["verified"] == true).collect::<Vec<_>>();
        let files = diff.lines().filter_map(|line| line.strip_prefix("+++ b/")).collect::<Vec<_>>();
        println!("   {} edited, {} verified, in {files:?}: {}", items.len(), verified.len(), args.join(" "));
        if depth <= 1 && !args.contains(&"--allow-shared") {
            self.verified.extend(verified.iter().map(|item| text(&item["workload"]["name"]).to_owned()));
        }

        self.check_others(attempt, before, after);
        self.check_live(items, &before[self.scenario.live], &after[self.scenario.live]);
        if depth == 0 && self.scenario.has_editable_owner() {
            self.check_success(items);
        }

        for next in attempt.suggestions(&self.scenario, &result) {
            if depth < MAX_HINTS && self.tried.insert(next.args.clone()) {
                self.log.push(format!("# {}", next.hint));
                self.explore(&next, after, depth + 1);
            }
        }
        self.tree.git(&["reset", "--quiet", "--hard", start.trim()]);
        result
    }

    fn check_others(&mut self, attempt: &Attempt, before: &Renders, after: &Renders) {
        let violation = if attempt.hint.is_empty() {
            Violation::CommitChangesAnotherEnvironment
        } else {
            Violation::HintChangesAnotherEnvironment
        };
        for name in self.scenario.environments {
            if *name != self.scenario.live && before[name].workloads != after[name].workloads && !attempt.allows(name) {
                self.report(violation, name);
            }
        }
    }

    fn check_live(&mut self, items: &[Value], before: &Render, after: &Render) {
        for (name, old) in &before.workloads {
            let mut proposed = old.clone();
            proposed.pointer_mut(CONTAINER).unwrap()["resources"]["requests"]["cpu"] =
                json!(self.scenario.proposed_cpu);

            let new = &after.workloads[name];
            let is_right = match items.iter().find(|item| text(&item["workload"]["name"]) == name) {
                Some(item) if item["verified"] == true => *new == proposed,
                Some(_) => *new == proposed || new == old,
                None => new == old,
            };
            if !is_right {
                self.report(Violation::WrongLiveRender, &format!("{name} has {}", new["spec"]));
            }
        }
    }

    fn check_success(&mut self, items: &[Value]) {
        for name in self.scenario.workloads {
            if !items.iter().any(|item| item["workload"]["name"] == *name && item["verified"] == true) {
                self.report(Violation::NoVerifiedEdit, name);
            }
        }
    }

    fn report(&mut self, violation: Violation, detail: &str) {
        self.violations.insert(violation);
        self.log.push(format!("!! {violation:?}: {detail}"));
    }
}

fn seeds() -> Range<usize> {
    let Range { start, end } = seeds_or(0..24);
    start.try_into().unwrap()..end.try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl and helm"]
async fn commit_changes_only_the_live_environment() {
    let mut failing_seeds = BTreeMap::<Violation, Vec<usize>>::new();
    for seed in seeds() {
        let mut trial = Trial::new(Scenario::draw(seed));
        println!("== seed {seed}: {:?}", trial.scenario);
        trial.run().await;

        if !trial.violations.is_empty() || seeds().len() == 1 {
            println!("{}\n", trial.log.join("\n"));
        }
        for violation in trial.violations {
            failing_seeds.entry(violation).or_default().push(seed);
        }
    }
    assert!(failing_seeds.is_empty(), "rerun one of these with SEED=N: {failing_seeds:?}");
}
