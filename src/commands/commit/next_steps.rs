//! The next steps that `commit` prints: commands that deploy the commits without replacing pods. The push, merge or
//! apply that changes a pod template must run while `adopt` holds the workload.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::CommitArgs;
use super::output::CommitItem;
use crate::commands::args::recommendation::SourceArgs;
use crate::core::model::resources::{ContainerResources, format_set_flags};
use crate::core::model::workload::WorkloadRef;
use crate::core::suggestion::{MATCH_HEAD, Program, Suggestion, from_git};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::text::{sanitize, shell_quote};
use crate::repository::deploy::{DeployMethod, HEAD};
use crate::repository::git::Git;
use crate::repository::git_commits::USUAL_DEFAULT_BRANCHES;

/// The work tree that has the commits, and the directory from which the user runs the commands.
pub(super) struct Checkout {
    pub root: PathBuf,
    pub current_dir: PathBuf,
    /// `None` for a detached HEAD.
    pub branch: Option<String>,
    pub default_branch: Option<String>,
    /// All known branches. If Argo CD or Flux syncs any other git revision, it may be a tag or a commit, which no push
    /// or merge changes.
    pub branches: Vec<String>,
    pub has_remote: bool,
    pub remote: String,
    pub flags: ConnectionFlags,
    /// With `-f`, the flags that select the recommendations, unless they cannot be read again.
    pub files: Option<String>,
    /// The flags that go with `--from git`, if this is a review branch that it can read.
    pub git_flags: Option<String>,
}

/// A workload whose values were committed.
pub(super) struct Committed<'a> {
    workload: &'a WorkloadRef,
    commit: &'a str,
    deploy: &'a DeployMethod,
    /// Deploying the commit would replace the pods.
    needs_adopt: bool,
    /// The values, if they need a canary first.
    proposed: Option<&'a ContainerResources>,
}

impl<'a> Committed<'a> {
    /// `None` if nothing was committed for the workload.
    pub(super) fn of(item: &'a CommitItem) -> Option<Self> {
        // The values of an earlier `commit -f` are deployed with this one.
        (item.commit.is_some() || item.is_staged || item.evidence.review.is_some()).then(|| Self::in_git(item))
    }

    /// A workload whose values git has, from this command or an earlier commit.
    pub(super) fn in_git(item: &'a CommitItem) -> Self {
        let workload = &item.recommendation.workload;
        Self {
            workload,
            commit: item.short_commit().unwrap_or_default(),
            deploy: &item.placement.deploy,
            needs_adopt: !item.is_adopted && item.owner.is_none() && workload.kind.rolls_out_template(),
            proposed: item.evidence.is_proposal().then(|| item.recommendation.containers()),
        }
    }
}

/// What the user must do to deploy a commit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum DeployStep {
    Command(String),
    /// A description, if the command is not known.
    Instruction(String),
}

impl Checkout {
    pub(super) async fn read(git: &Git, flags: ConnectionFlags, args: &CommitArgs, items: &[CommitItem]) -> Self {
        let source = SourceArgs {
            workload: args.workloads.clone(),
            filename: args.filename.clone(),
            recursive: args.recursive,
            ..SourceArgs::default()
        };
        let remote = git.main_remote(&BTreeSet::new()).await.unwrap_or_default();
        let mut checkout = Self {
            root: git.root.clone(),
            current_dir: std::env::current_dir().unwrap_or_default(),
            branch: git.branch().await,
            default_branch: git.remote_default(&remote).await.ok().flatten().map(|default| default.branch),
            branches: git.branches(&remote).await,
            remote,
            has_remote: !git.remotes().await.is_empty(),
            flags,
            files: source.reusable_flags(),
            git_flags: None,
        };
        // `--from git` has no `--file`.
        if args.file.is_none()
            && let Some(base) = checkout.base_branch(items)
            && git.shares_history_with(&checkout.remote, base).await
        {
            let is_outside = !checkout.current_dir.starts_with(&checkout.root);
            let repo = if is_outside { format!(" --repo {}", checkout.shell_path("")) } else { String::new() };
            checkout.git_flags = Some(repo + if args.offline { " --offline" } else { "" });
        }
        checkout
    }

    /// The branch that Argo CD or Flux syncs for all of the workloads, unless it is the current one.
    fn base_branch<'a>(&'a self, items: &'a [CommitItem]) -> Option<&'a str> {
        let mut bases = BTreeSet::new();
        for item in items {
            let DeployMethod::Sync(revisions) = &item.placement.deploy else { return None };
            for revision in revisions {
                bases.insert(if revision == HEAD { self.default_branch.as_deref()? } else { revision });
            }
        }
        let base = bases.pop_first()?;
        (bases.is_empty() && self.branch.as_deref() != Some(base)).then_some(base)
    }

    /// The known branches that the cluster syncs, and `HEAD`.
    fn synced<'a>(&self, methods: impl IntoIterator<Item = &'a DeployMethod>) -> BTreeSet<&'a str> {
        let revisions = methods
            .into_iter()
            .filter_map(|method| if let DeployMethod::Sync(all) = method { Some(all) } else { None });
        revisions
            .flatten()
            .filter(|revision| *revision == HEAD || self.branches.contains(revision))
            .map(String::as_str)
            .collect()
    }

    /// The current branch, if a push of it is deployed. The default branch is assumed to be, unless the cluster syncs only
    /// other branches.
    pub(super) fn deployed_branch<'a>(&self, methods: impl IntoIterator<Item = &'a DeployMethod>) -> Option<&str> {
        let (synced, branch) = (self.synced(methods), self.branch.as_deref()?);
        (synced.contains(branch) || (self.is_default(branch) && (synced.is_empty() || synced.contains(HEAD))))
            .then_some(branch)
    }

    /// The canary that proposed values need before they are deployed.
    fn canary(&self, items: &[Committed<'_>]) -> Vec<String> {
        let proposals = items.iter().filter_map(|item| Some((item.workload, item.proposed?)));
        let rollouts = proposals.map(|(workload, values)| match (&self.git_flags, &self.files) {
            (Some(flags), _) => from_git("rollout", &workload.namespace).with_flags(flags),
            (None, Some(files)) => Suggestion::kapr("rollout").with_flags(files),
            (None, None) => Suggestion::kapr("rollout").on(workload).with_flags(&format_set_flags(values)),
        });
        let lines = rollouts.map(|rollout| self.flags.show(rollout.with_flags(" --verify")));
        lines.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The `adopt` that holds whatever the branch changes, if one command can: it covers one namespace.
    fn adopt_branch(&self, items: &[Committed<'_>]) -> Option<String> {
        let namespace = &items.first()?.workload.namespace;
        let adopt = from_git("adopt", namespace).with_flags(self.git_flags.as_ref()?);
        items.iter().all(|item| item.workload.namespace == *namespace).then(|| self.flags.show(adopt))
    }

    pub(super) fn next_steps(&self, items: &[Committed<'_>]) -> String {
        if !self.has_remote {
            let mut steps = vec!["the repository has no remote, so the commits are only local".to_owned()];
            steps.extend(self.canary(items));
            steps.extend(self.direct_steps(items.iter().filter(|item| item.needs_adopt)));
            return format_steps(&steps);
        }
        let root_if_elsewhere = (self.current_dir != self.root).then(|| self.shell_path(""));
        let push =
            root_if_elsewhere.as_ref().map_or_else(|| "git push".to_owned(), |root| format!("git -C {root} push"));
        let synced = self.synced(items.iter().map(|item| item.deploy));
        if let Some(branch) = self.deployed_branch(items.iter().map(|item| item.deploy)) {
            return format_steps(&self.publish_then_direct_steps(items, &push, branch));
        }

        // A push alone deploys nothing, so the commits go through a pull request.
        let new_branch =
            || format!("kapr-{}", items.iter().map(|item| item.commit).rfind(|id| !id.is_empty()).unwrap_or("resize"));
        let branch = shell_quote(&self.branch.clone().unwrap_or_else(new_branch));
        let remote = shell_quote(&self.remote);
        let push_args =
            if self.branch.is_some() { format!("-u {remote} ") } else { format!("{remote} HEAD:refs/heads/") };
        let base = synced.iter().copied().find(|revision| *revision != HEAD);
        let against = base.map_or_else(String::new, |base| format!(" against {base}, which the cluster syncs"));
        let adopt_branch = self.adopt_branch(items);
        // `adopt -f` also reads the commit messages, which a squash may drop.
        let method = if adopt_branch.is_some() { "--squash" } else { "--merge" };
        let mut merge = format!("gh pr merge {branch} {method}{MATCH_HEAD}");
        if let Some(root) = root_if_elsewhere {
            // gh has no flag for the directory.
            merge = format!("sh -c {}", shell_quote(&format!("cd {root} && {merge}")));
        }
        let mut steps =
            vec![format!("{push} {push_args}{branch}"), format!("open a pull request{against}; once it is approved:")];
        let merged_into = base.or(self.default_branch.as_deref()).unwrap_or(HEAD);
        steps.extend(self.canary(items));
        if let Some(adopt) = adopt_branch {
            steps.push(format!("{adopt} -- {merge}"));
        } else {
            steps.extend(self.publish_then_direct_steps(items, &merge, merged_into));
            if self.files.is_some() && !self.current_dir.starts_with(&self.root) {
                steps.push(format!("Run adopt in {}, so that it can check these commits.", self.shell_path("")));
            }
        }
        steps.push("Outside GitHub, replace `gh pr merge` with your own merge command.".to_owned());
        if items.iter().any(|item| item.needs_adopt) {
            steps.push("Without adopt, the merge is deployed as an ordinary rolling update.".to_owned());
        }
        format_steps(&steps)
    }

    fn is_default(&self, branch: &str) -> bool {
        match &self.default_branch {
            Some(default) => default == branch,
            None => USUAL_DEFAULT_BRANCHES.contains(&branch),
        }
    }

    /// First `publish`, the push or merge that updates `branch`, then the commands for the workloads that do not sync
    /// that branch.
    fn publish_then_direct_steps(&self, items: &[Committed<'_>], publish: &str, branch: &str) -> Vec<String> {
        let is_published = |revision: &String| revision == branch || (revision == HEAD && self.is_default(branch));
        let (mut published, mut others) = (Vec::new(), Vec::new());
        for item in items.iter().filter(|item| item.needs_adopt) {
            match item.deploy {
                DeployMethod::Sync(revisions) if revisions.iter().any(is_published) => published.push(item.workload),
                _ => others.push(item),
            }
        }
        let publish_steps = self.adopt_steps(&published, &DeployStep::Command(publish.to_owned()), others.is_empty());
        [publish_steps, self.direct_steps(others.into_iter())].concat()
    }

    /// The steps for workloads that no push or merge deploys.
    fn direct_steps<'a>(&self, items: impl Iterator<Item = &'a Committed<'a>>) -> Vec<String> {
        let mut by_deploy = BTreeMap::<_, Vec<_>>::new();
        for item in items {
            by_deploy.entry(self.deploy_step(item)).or_default().push(item.workload);
        }
        let steps =
            by_deploy.iter().flat_map(|(deploy, workloads)| self.adopt_steps(workloads, deploy, by_deploy.len() == 1));
        steps.collect()
    }

    /// `is_all`: this step deploys every workload, so the files select the same ones.
    fn adopt_steps(&self, workloads: &[&WorkloadRef], deploy: &DeployStep, is_all: bool) -> Vec<String> {
        let mut by_namespace = BTreeMap::<_, Suggestion>::new();
        for workload in workloads {
            let adopt = by_namespace.remove(&workload.namespace).unwrap_or_else(|| Suggestion::kapr("adopt"));
            by_namespace.insert(&workload.namespace, adopt.on(workload));
        }
        // With names, one command covers only one namespace.
        let adopts = match self.files.as_ref().filter(|_| is_all && !workloads.is_empty()) {
            Some(files) => vec![Suggestion::kapr("adopt").with_flags(files)],
            None => by_namespace.into_values().collect(),
        };
        held_steps(&adopts.into_iter().map(|adopt| self.flags.show(adopt)).collect::<Vec<_>>(), deploy)
    }

    fn deploy_step(&self, item: &Committed<'_>) -> DeployStep {
        match item.deploy {
            DeployMethod::KubectlApply { path, is_kustomization, needs_namespace } => {
                let flag = if *is_kustomization { "-k" } else { "-f" };
                let apply = Suggestion::kubectl("apply").operand(flag).operand(self.shell_path(path));
                let apply = if *needs_namespace { apply.in_namespace(&item.workload.namespace) } else { apply };
                DeployStep::Command(self.flags.show(apply))
            }
            DeployMethod::HelmUpgrade { release, namespace, chart, values_files } => {
                let (release, namespace) = (shell_quote(release), shell_quote(namespace));
                let chart = self.shell_path(chart);
                let files: Vec<_> = values_files.iter().map(|file| format!(" -f {}", self.shell_path(file))).collect();
                let upgrade = Suggestion::of(Program::Helm, "upgrade").operand(release).operand(chart);
                // `--reset-then-reuse-values` merges values in the order that the edit was verified with: the chart's
                // defaults, the installed values, then the files.
                let upgrade = upgrade.in_namespace(&namespace).with_flags(" --reset-then-reuse-values");
                DeployStep::Command(self.flags.show(upgrade.with_flags(&files.concat())))
            }
            DeployMethod::Sync(revisions) => {
                let revisions = revisions.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
                DeployStep::Instruction(format!("make the cluster sync the commit; it syncs {revisions}"))
            }
            DeployMethod::Unknown => DeployStep::Instruction("deploy the commit with your usual command".to_owned()),
        }
    }

    /// A path in the work tree as a shell word: relative if it is below the current directory.
    fn shell_path(&self, path: &str) -> String {
        let absolute = self.root.join(path);
        let path = match absolute.strip_prefix(&self.current_dir) {
            Ok(relative) => Path::new(".").join(relative),
            Err(_) => absolute.clone(),
        };
        shell_quote(&path.components().as_path().to_string_lossy())
    }
}

/// The steps that deploy while these `adopt` commands hold the workloads.
fn held_steps(adopts: &[String], deploy: &DeployStep) -> Vec<String> {
    let (DeployStep::Command(text) | DeployStep::Instruction(text)) = deploy;
    match (deploy, adopts) {
        (_, []) => vec![text.clone()],
        (DeployStep::Command(_), [adopt]) => vec![format!("{adopt} -- {text}")],
        // `adopt --hold` blocks until the hold ends, so the deploy command must run in another terminal.
        _ => {
            let holds = adopts.iter().map(|adopt| format!("  {adopt} --hold"));
            let first = format!("in a separate terminal{}:", if adopts.len() > 1 { " for each line" } else { "" });
            let last = ["while the workloads are held:".to_owned(), format!("  {text}")];
            [first].into_iter().chain(holds).chain(last).collect()
        }
    }
}

fn format_steps(steps: &[String]) -> String {
    format!("next  {}\n", steps.iter().map(|step| sanitize(step)).collect::<Vec<_>>().join("\n      "))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::workload::WorkloadKind;

    /// The steps for `deployment/web` in each of the namespaces, in the work tree `/src/shop`.
    fn steps(current_dir: &str, branch: Option<&str>, deploy: &DeployMethod, namespaces: &[&str]) -> Vec<String> {
        steps_in(&checkout(current_dir, branch), deploy, namespaces)
    }

    fn checkout(current_dir: &str, branch: Option<&str>) -> Checkout {
        Checkout {
            root: "/src/shop".into(),
            files: None,
            git_flags: None,
            current_dir: current_dir.into(),
            branch: branch.map(str::to_owned),
            default_branch: Some("main".to_owned()),
            branches: vec!["main".to_owned(), "prod".to_owned()],
            has_remote: true,
            remote: "origin".to_owned(),
            flags: ConnectionFlags::default(),
        }
    }

    fn steps_in(checkout: &Checkout, deploy: &DeployMethod, namespaces: &[&str]) -> Vec<String> {
        let workload = |namespace: &&str| WorkloadRef {
            kind: WorkloadKind::Deployment,
            namespace: (*namespace).into(),
            name: "web".into(),
        };
        let workloads = namespaces.iter().map(workload).collect::<Vec<_>>();
        let items = workloads.iter().map(|workload| Committed {
            workload,
            commit: "0a1b",
            deploy,
            needs_adopt: true,
            proposed: None,
        });
        checkout.next_steps(&items.collect::<Vec<_>>()).lines().map(|line| line["next  ".len()..].to_owned()).collect()
    }

    fn sync(revision: &str) -> DeployMethod {
        DeployMethod::Sync([revision.to_owned()].into())
    }

    #[rstest]
    #[case::default_branch(Some("main"), HEAD, "kubectl kapr adopt deployment/web -n shop -- git push")]
    #[case::synced_branch(Some("prod"), "prod", "kubectl kapr adopt deployment/web -n shop -- git push")]
    #[case::default_branch_that_is_not_synced(Some("main"), "prod", "git push -u origin main")]
    #[case::topic_branch(Some("a;b"), HEAD, "git push -u origin 'a;b'")]
    #[case::detached(None, HEAD, "git push origin HEAD:refs/heads/kapr-0a1b")]
    fn only_a_synced_branch_is_deployed_by_a_push(
        #[case] branch: Option<&str>,
        #[case] synced: &str,
        #[case] want: &str,
    ) {
        assert_eq!(steps("/src/shop", branch, &sync(synced), &["shop"])[0], want);
    }

    #[rstest]
    fn nothing_is_pushed_without_a_remote(#[values(Some("main"), Some("resize"), None)] branch: Option<&str>) {
        let checkout = Checkout { has_remote: false, ..checkout("/src/shop", branch) };
        let deploy = DeployMethod::KubectlApply { path: String::new(), is_kustomization: true, needs_namespace: false };
        let want = [
            "the repository has no remote, so the commits are only local",
            "kubectl kapr adopt deployment/web -n shop -- kubectl apply -k .",
        ];
        assert_eq!(steps_in(&checkout, &deploy, &["shop"]), want);
    }

    #[test]
    fn a_pull_request_is_merged_in_the_work_tree() {
        let want = [
            "git -C ./shop push -u origin resize",
            "open a pull request against prod, which the cluster syncs; once it is approved:",
            "kubectl kapr adopt deployment/web -n shop -- sh -c 'cd ./shop && gh pr merge resize --merge \
             --match-head-commit \"$(git rev-parse HEAD)\"'",
        ];
        assert_eq!(steps("/src", Some("resize"), &sync("prod"), &["shop"])[..3], want);
    }

    #[rstest]
    #[case::file(
        DeployMethod::KubectlApply { path: "my apps/web.yaml".into(), is_kustomization: false, needs_namespace: true },
        "-- kubectl apply -f './my apps/web.yaml' -n shop"
    )]
    #[case::kustomization_at_the_root(
        DeployMethod::KubectlApply { path: String::new(), is_kustomization: true, needs_namespace: false },
        "-- kubectl apply -k ."
    )]
    #[case::release(
        DeployMethod::HelmUpgrade { release: "web".into(), namespace: "ops".into(), chart: "chart".into(), values_files: vec!["prod.yaml".into()] },
        "-- helm upgrade web ./chart -n ops --reset-then-reuse-values -f ./prod.yaml"
    )]
    fn a_deploy_command_is_complete_and_follows_the_push(#[case] deploy: DeployMethod, #[case] want: &str) {
        let want = ["git push".to_owned(), format!("kubectl kapr adopt deployment/web -n shop {want}")];
        assert_eq!(steps("/src/shop", Some("main"), &deploy, &["shop"])[..2], want);
    }

    #[rstest]
    #[case::kubectl(
        DeployMethod::KubectlApply { path: String::new(), is_kustomization: true, needs_namespace: false },
        "kubectl apply --context 'a b' -k ."
    )]
    #[case::helm(
        DeployMethod::HelmUpgrade { release: "web".into(), namespace: "ops".into(), chart: "chart".into(), values_files: vec![] },
        "helm upgrade --kube-context 'a b' web ./chart -n ops --reset-then-reuse-values"
    )]
    fn a_deploy_command_repeats_an_explicit_context(#[case] deploy: DeployMethod, #[case] want: &str) {
        let flags = ConnectionFlags::new(Some("a b".to_owned()), Vec::new());
        let checkout = Checkout { flags, ..checkout("/src/shop", Some("main")) };
        let want = format!("kubectl kapr --context 'a b' adopt deployment/web -n shop -- {want}");
        assert_eq!(checkout.flags.add_to(&steps_in(&checkout, &deploy, &["shop"])[1]), want);
    }

    #[test]
    fn all_namespaces_are_held_before_a_command_that_deploys_them_together() {
        let deploy =
            DeployMethod::KubectlApply { path: "all.yaml".into(), is_kustomization: false, needs_namespace: false };
        let want = [
            "git -C /src/shop push",
            "in a separate terminal for each line:",
            "  kubectl kapr adopt deployment/web -n a --hold",
            "  kubectl kapr adopt deployment/web -n b --hold",
            "while the workloads are held:",
            "  kubectl apply -f /src/shop/all.yaml",
        ];
        assert_eq!(steps("/src/shop/docs", Some("main"), &deploy, &["a", "b"]), want);
    }

    #[rstest]
    #[case::unknown(DeployMethod::Unknown, "  deploy the commit with your usual command")]
    #[case::tag(sync("v1.4.0"), "  make the cluster sync the commit; it syncs v1.4.0")]
    fn a_workload_that_the_push_does_not_deploy_is_held(#[case] deploy: DeployMethod, #[case] want: &str) {
        let steps = steps("/src/shop", Some("main"), &deploy, &["shop"]);
        assert_eq!(
            [&steps[0], &steps[2], &steps[4]],
            ["git push", "  kubectl kapr adopt deployment/web -n shop --hold", want]
        );
    }

    #[test]
    fn a_push_deploys_only_the_workloads_that_sync_its_branch() {
        let workload =
            |name: &str| WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: name.into() };
        let (web, api, main, prod) = (workload("web"), workload("api"), sync("main"), sync("prod"));
        let items = [(&web, &main), (&api, &prod)].map(|(workload, deploy)| Committed {
            workload,
            commit: "0a1b",
            deploy,
            needs_adopt: true,
            proposed: None,
        });
        let steps = checkout("/src/shop", Some("main")).next_steps(&items);
        assert!(steps.starts_with("next  kubectl kapr adopt deployment/web -n shop -- git push\n"), "{steps}");
        assert!(
            steps.contains("adopt deployment/api -n shop --hold\n") && steps.ends_with("it syncs prod\n"),
            "{steps}"
        );
    }
}
