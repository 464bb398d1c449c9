//! Preflight rules: whether a run may start, its warnings, and its first journal entries. The engine gathers the
//! inputs.

use std::collections::{BTreeMap, BTreeSet};

use super::evidence::preflight::{Safety, needs_startup_check};

use super::admission::{Admission, admit};
use super::analysis::gate::Server;
use super::analysis::policy::AnalysisPolicy;
use super::canary;
use super::journal::{Denial, Entry, Record, RunStarted};
use super::kept;
use super::node_scaler::NodeScaler;
use super::objection::{Objection, lack_of};
use super::oom_denials;
use super::past::{Found, Risk};
use super::persist::{self, Persist, Template, owner};
use super::plan::Plan;
use super::policy::Policy;
use super::preemption::{self, lasting_shortages};
use super::recommendation::Recommendation;
use super::refusal::Refusal;
use super::resources::{ContainerResources, set_flags};
use super::revision::Revision;
use super::rollout::observation::ResizeAnswer;
use super::room::{NodeRoom, QuotaRoom, Shortage, full_after, over_quota, way_back};
use super::runtime;
use super::status::command;
use super::workload::{WorkloadKind, WorkloadRef, WorkloadView};

/// A recommendation with resolved settings: flags override the file, and the file overrides the defaults.
#[derive(Clone, Debug)]
pub struct Decided {
    pub recommendation: Recommendation,
    pub policy: Policy,
    /// The file, URL or object that it came from.
    pub origin: String,
}

/// The preflight's findings. Fields that this run does not need are empty.
#[derive(Debug)]
pub struct Facts {
    pub workload: WorkloadView,
    pub plan: Plan,
    pub record: Record,
    pub answers: Vec<DryRun>,
    pub nodes: Vec<NodeRoom>,
    pub quotas: Vec<QuotaRoom>,
    /// Heap settings of the containers whose memory limit changes.
    pub runtimes: Vec<runtime::Found>,
    pub oversized_volumes: BTreeSet<runtime::OversizedVolumes>,
    /// Set if no node can hold one more pod after the run.
    pub surge_warning: Option<String>,
    /// A node autoscaler that was detected from the cluster rather than from a node.
    pub node_scaler: Option<NodeScaler>,
    /// The API server's minor version.
    pub server_minor: u32,
    pub lacks: Vec<Lack>,
    /// Usage history, if requested.
    pub past: Vec<Found>,
    /// Only with `--persist`.
    pub next_pods: Option<NextPods>,
    pub safety: Safety,
    /// Prometheus's scrape interval and clock skew, for the analysis.
    pub metrics: Result<Option<Server>, Objection>,
    /// Warnings from gathering the inputs.
    pub warnings: Vec<String>,
}

/// The server-side dry run of one pod's resize, which stands for all pods of the same shape.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DryRun {
    pub pod: Box<str>,
    /// Indices into the plan, starting with that of `pod`.
    pub pods: Vec<usize>,
    pub answer: ResizeAnswer,
}

/// Missing RBAC permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lack {
    pub of: LackOf,
    pub namespace: String,
    /// For example `patch pods/resize`.
    pub rights: Vec<String>,
    /// The YAML that grants them.
    pub grant: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LackOf {
    /// Running a rollout, including any requested evictions.
    Work,
    Persist {
        mode: Persist,
        workload: WorkloadRef,
    },
    /// Changing the template without replacing pods.
    Adopt,
    /// Reading the PodDisruptionBudgets of a pod that would restart. `message` is the API server's.
    Budgets {
        pod: Box<str>,
        message: String,
    },
}

/// Whether pods that are created after the run can get the values.
#[derive(Clone, PartialEq, Debug)]
pub struct NextPods {
    pub template: Template,
    /// The API server's message, if it rejects a new pod with the values but accepts one without them.
    pub refused: Option<String>,
    /// Why the template cannot be changed without replacing pods.
    pub unfit: Option<Objection>,
}

impl Decided {
    pub fn revision(&self) -> Revision {
        Revision::of(&self.recommendation)
    }
}

impl Facts {
    pub fn admission(&self, decided: &Decided) -> Admission<'_> {
        admit(&self.record, &decided.revision())
    }

    /// Whether a new run would start, as opposed to resuming one.
    pub fn begins(&self, decided: &Decided) -> bool {
        self.has_work(decided) && !matches!(self.admission(decided), Admission::Continue(_))
    }

    /// Whether a run would do anything.
    pub fn has_work(&self, decided: &Decided) -> bool {
        let is_kept = match decided.policy.persist {
            Persist::None => true,
            Persist::Adopt => self.workload.new_pods_have(decided.recommendation.containers()),
            Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => {
                let kept = self.record.folded.persistence.as_ref();
                kept.is_some_and(|known| known.revision == decided.revision())
            }
        };
        match self.admission(decided) {
            Admission::Continue(_) | Admission::Supersede(_) => true,
            Admission::Fresh | Admission::Denied(_) => {
                self.plan.to_change() + self.plan.waiting() > 0
                    || !is_kept
                    || needs_startup_check(&self.record, decided)
            }
        }
    }

    /// Why the run may not start, most relevant first.
    pub fn objections(&self, decided: &Decided) -> Vec<Objection> {
        let reference = &self.workload.reference;
        let mut all = self.of_neighbours(decided);
        match self.admission(decided) {
            // A resumed run passed preflight when it started.
            Admission::Continue(_) => {}
            Admission::Denied(denial) => {
                all.push(denied(denial, reference, &decided.revision(), decided.recommendation.containers()));
            }
            Admission::Fresh | Admission::Supersede(_) => {
                all.extend(self.safety.objections(&self.record, decided));
                all.extend(of_plan(&self.plan, decided));
            }
        }
        if self.has_work(decided) {
            all.extend(self.of_cluster(decided));
            all.extend(self.refused().next().map(|(answer, refusal)| {
                let set = set_flags(decided.recommendation.containers());
                Objection::new(format!("pod {}: {refusal}", answer.pod)).hint(format!(
                    "nothing was changed; for the result of every pod: {}{set}",
                    command("plan", reference)
                ))
            }));
            all.extend(self.lacks.iter().map(lack_of));
            all.extend(self.of_last_step(decided));
            all.extend(self.next_pods.as_ref().and_then(|next| of_next_pods(reference, next)));
            all.extend(self.metrics.as_ref().err().cloned());
        }
        all
    }

    /// The errors of `--require-history`.
    fn of_past(&self, decided: &Decided) -> impl Iterator<Item = Objection> {
        let found = self.past.iter().filter(|_| decided.policy.require_history.is_some());
        found.filter(|found| found.risk() >= Risk::Unknown).filter_map(|found| {
            let (_, sentence) = found.sentences().into_iter().next()?;
            let objection =
                Objection::new(format!("{}, container {}: {sentence}", self.workload.reference, found.container));
            Some(objection.hint(if found.risk() == Risk::Memory {
                "choose a higher limit, or omit --require-history (requireHistory in a file) to test it on a canary"
            } else {
                "omit --require-history (requireHistory in a file) to test the values on a canary"
            }))
        })
    }

    /// `adopt` changes the template of all pods, so the last step must include them all.
    fn of_last_step(&self, decided: &Decided) -> Option<Objection> {
        let all = self.plan.eligible().count();
        let taken = decided.policy.steps.shares().last().map_or(all, |share| share.of(all));
        let is_short = decided.policy.persist == Persist::Adopt && taken < all;
        is_short.then(|| {
            let sentence = format!("--persist=adopt requires all pods, but the last step selects {taken} of {all}");
            Objection::new(sentence).hint("end --steps with 100%")
        })
    }

    /// Conflicts with operators, Argo Rollouts, runtimes and usage history. A resumed run is not checked again.
    pub fn of_neighbours(&self, decided: &Decided) -> Vec<Objection> {
        let begins = !matches!(self.admission(decided), Admission::Continue(_));
        let has_work = self.has_work(decided) || self.plan.pods.is_empty();
        let of_runtimes = runtime::objections(&self.runtimes, &self.workload.reference);
        let reference = &self.workload.reference;
        let of_canary = canary::unfinished(reference, &self.plan).into_iter();
        let of_canary = of_canary.chain(canary::without_policy(reference, decided.policy.persist));
        let all = owner::objection(&self.workload).into_iter().chain(of_canary).chain(of_runtimes);
        all.chain(self.of_past(decided)).filter(|_| begins && has_work).collect()
    }

    /// Quota, preemption and eviction errors, which a dry run of single pods does not reveal.
    pub fn of_cluster(&self, decided: &Decided) -> Vec<Objection> {
        let reference = &self.workload.reference;
        let quota = over_quota(&self.plan.changes(), &self.quotas).into_iter().next().map(|shortage| {
            Objection::new(format!("{reference}: {shortage}"))
                .hint("lower the values, select fewer pods with --steps, or raise the quota")
        });
        let preemption = self.preemption().filter(|_| !decided.policy.allow_preemption);
        let preemption = preemption.map(|sentence| {
            Objection::new(sentence).hint("lower the request, free capacity on the node, or pass --allow-preemption")
        });
        [quota, preemption, self.of_evictions(decided)].into_iter().flatten().collect()
    }

    /// The pods that the scheduler would preempt, as a message.
    fn preemption(&self) -> Option<String> {
        let judged = self.ends_others().then(|| preemption::judge(&self.plan.changes(), &self.nodes));
        judged?.told(&self.workload.reference)
    }

    /// Whether the scheduler preempts pods for a resize.
    const fn ends_others(&self) -> bool {
        self.server_minor >= preemption::SINCE
    }

    /// Warnings about the run's consequences.
    pub fn notes(&self, decided: &Decided) -> Vec<String> {
        let preemption = self.preemption().filter(|_| decided.policy.allow_preemption);
        let full = full_after(&self.plan.changes(), &self.quotas, &self.workload.template);
        let begins = self.begins(decided);
        let target = decided.recommendation.containers();
        let kept = begins.then(|| kept::notes(&self.record, &self.workload, target, decided.policy.persist));
        let owner = begins.then(|| owner::note(&self.workload)).flatten();
        let runtimes = runtime::notes(&self.runtimes);
        let scaler = self.nodes.iter().find_map(|node| node.scaler).or(self.node_scaler).filter(|_| begins);
        let moves = scaler.and_then(|scaler| scaler.told(&self.workload, target, decided.policy.persist));
        let others = preemption.into_iter().chain(owner).chain(runtimes);
        let oom_kills = oom_denials::warnings(&self.record, target).into_iter().filter(|_| begins);
        others
            .chain(self.oversized_volumes.iter().map(ToString::to_string))
            .chain(oom_kills)
            .chain(self.safety.notes(decided).filter(|_| begins))
            .chain(full)
            .chain(self.surge_warning.clone())
            .chain(kept.into_iter().flatten())
            .chain(moves)
            .collect()
    }

    /// A warning that other pods may take the capacity that a rollback needs.
    pub fn way_back(&self) -> Option<String> {
        way_back(&self.plan.changes(), self.ends_others())
    }

    /// The dry run's permanent rejections. A node that is too small is not one: the canary finds that, and the revision
    /// is denied.
    pub fn refused(&self) -> impl Iterator<Item = (&DryRun, Refusal)> {
        self.answers.iter().filter_map(|asked| match &asked.answer {
            ResizeAnswer::NamespaceLimit { message } | ResizeAnswer::Refused { message } => {
                Some((asked, Refusal::of_admission(message)))
            }
            ResizeAnswer::Altered { message } => Some((asked, Refusal::Altered { words: message.clone() })),
            ResizeAnswer::Accepted
            | ResizeAnswer::NodeCapacity { .. }
            | ResizeAnswer::Forbidden { .. }
            | ResizeAnswer::Gone
            | ResizeAnswer::TooMany { .. }
            | ResizeAnswer::Busy { .. }
            | ResizeAnswer::Lost { .. } => None,
        })
    }

    /// Nodes that lack the capacity to resize all their pods.
    pub fn shortages(&self) -> Vec<Shortage> {
        lasting_shortages(&self.plan.changes(), &self.nodes, self.ends_others())
    }

    /// The settings of a new run. A resumed run uses those in the record.
    pub fn policy(&self, decided: &Decided) -> Policy {
        let steps = decided.policy.steps.careful(self.plan.eligible().count());
        Policy { steps, ..decided.policy.clone() }
    }

    /// All warnings for the confirmation prompt: suspicious steps, side effects and capacity.
    pub fn doubts(&self, decided: &Decided) -> Vec<String> {
        let steps = decided.policy.steps.doubts(self.plan.eligible().count());
        let shortages = self.shortages().into_iter().map(|shortage| shortage.to_string());
        let of_cluster = self.told_too_large(decided).into_iter().chain(shortages).chain(self.notes(decided));
        let past = self.past.iter().flat_map(|found| {
            let warnings = found.sentences().into_iter().filter(|(warns, _)| *warns);
            warnings.map(|(_, sentence)| format!("container {}: {sentence}", found.container))
        });
        steps.into_iter().chain(self.of_pods()).chain(of_cluster).chain(past).collect()
    }

    /// The side effects on pods, grouped by message.
    fn of_pods(&self) -> Vec<String> {
        let mut alike = BTreeMap::<String, Vec<&str>>::new();
        for (pod, eligible) in self.plan.eligible().filter(|(pod, to)| pod.step.is_some() && !to.at_target) {
            let one_way = pod.one_way.iter().map(ToString::to_string);
            let concerns = eligible.concerns.iter().map(ToString::to_string);
            for sentence in eligible.restarting().into_iter().chain(one_way).chain(concerns) {
                alike.entry(sentence).or_default().push(&pod.name);
            }
        }
        let told = alike.into_iter().map(|(sentence, pods)| match pods.as_slice() {
            [pod] => format!("pod {pod}: {sentence}"),
            pods => format!("{} pods: {sentence}", pods.len()),
        });
        told.collect()
    }

    /// An evicted pod is recreated from the template, so eviction only helps if the template has the values.
    fn of_evictions(&self, decided: &Decided) -> Option<Objection> {
        let reference = &self.workload.reference;
        if decided.policy.evicts() && reference.kind == WorkloadKind::DaemonSet {
            let sentence = format!(
                "an evicted pod of {reference} would be recreated on the same node, which still lacks capacity"
            );
            return Some(Objection::new(sentence).hint("omit --on-infeasible=evict and --on-deferred=evict"));
        }
        if decided.policy.evicts() && reference.kind == WorkloadKind::Job {
            let sentence = format!("an evicted pod counts as failed for {reference}, and its work restarts");
            return Some(Objection::new(sentence).hint("omit --on-infeasible=evict and --on-deferred=evict"));
        }
        if !decided.policy.evicts() || self.workload.new_pods_have(decided.recommendation.containers()) {
            return None;
        }
        Some(old_template(&self.workload).unwrap_or_else(|| {
            let sentence = format!(
                "the template of {reference} does not have the new values: an evicted pod would be recreated without them"
            );
            Objection::new(sentence).hint(
                "put the values into the template first, or omit --on-infeasible=evict and --on-deferred=evict",
            )
        }))
    }

    /// The analysis settings. A resumed run keeps its own, but reaches Prometheus as this invocation specifies.
    pub fn analysis(&self, decided: &Decided) -> AnalysisPolicy {
        let wanted = &decided.policy.analysis;
        let Admission::Continue(run) = self.admission(decided) else { return wanted.clone() };
        let mut analysis = run.started.policy.analysis.clone();
        analysis.prometheus = analysis.prometheus.resumed(&wanted.prometheus);
        analysis
    }

    /// The run's first entry, without the fields that are only known under the lease.
    pub fn start(&self, decided: &Decided, reason: Option<String>, program: &str) -> RunStarted {
        RunStarted {
            run: 0,
            revision: decided.revision(),
            workload_uid: self.workload.uid.clone(),
            target: decided.recommendation.containers().clone(),
            policy: self.policy(decided).kept(),
            eligible: self.plan.eligible().count(),
            reason,
            origin: decided.origin.clone(),
            supersedes: None,
            metrics: self.metrics.as_ref().ok().copied().flatten(),
            history: self.past.clone(),
            whole_pods: !self.workload.own.is_empty(),
            program: program.to_owned(),
        }
    }
}

/// The first entries to write. Decided under the lease, because the record may have changed since preflight.
pub fn first_entries(record: &Record, workload: &WorkloadRef, start: &RunStarted) -> Result<Vec<Entry>, Objection> {
    let supersedes = match admit(record, &start.revision) {
        Admission::Continue(_) => return Ok(Vec::new()),
        Admission::Denied(denial) => return Err(denied(denial, workload, &start.revision, &start.target)),
        Admission::Supersede(run) => Some(run.started.run),
        Admission::Fresh => None,
    };
    Ok(vec![Entry::RunStarted(Box::new(RunStarted { run: record.next_run_number(), supersedes, ..start.clone() }))])
}

fn denied(denial: &Denial, workload: &WorkloadRef, revision: &Revision, target: &ContainerResources) -> Objection {
    let when = denial.at.strftime("%Y-%m-%d %H:%M:%SZ");
    let sentence = format!(
        "revision {revision} is denied on {workload}: run {} by {} failed at {when}: {}",
        denial.run, denial.by, denial.cause
    );
    let objection = Objection::new(sentence)
        .hint(format!("kubectl kapr history {workload} -n {} --run {}", workload.namespace, denial.run));
    if denial.cause.is_pinned() {
        // No second try helps: only pods that are born with the values have them.
        let set = set_flags(target);
        return objection
            .hint("such pods cannot be resized in place: put the values into the template, which replaces them")
            .hint(format!("{}{set}", command("export", workload)));
    }
    objection.hint(format!("to try it again: kubectl kapr allow {workload} {revision} -n {}", workload.namespace))
}

/// A plan that has no eligible pod or cannot be rolled back.
fn of_plan(plan: &Plan, decided: &Decided) -> Option<Objection> {
    let workload = &decided.recommendation.workload;
    if plan.eligible().next().is_none() {
        let sentence = match plan.pods.len() {
            0 => format!("{workload} has no pods: nothing to validate the recommendation on"),
            1 => format!("the one pod of {workload} is not eligible"),
            n => format!("none of the {n} pods of {workload} is eligible"),
        };
        let mut alike = BTreeMap::<String, Vec<&str>>::new();
        for (pod, refusal) in plan.refused() {
            alike.entry(refusal.to_string()).or_default().push(&pod.name);
        }
        let why = alike.iter().take(5).map(|(why, pods)| match pods.len() {
            1 => format!("pod {} {why}", pods[0]),
            n => format!("pod {} (and {} like it) {why}", pods[0], n - 1),
        });
        let why = why.collect::<Vec<_>>();
        // Whoever reads the first sentence alone has the reason then.
        return Some(match &why[..] {
            [one] => Objection::new(format!("{sentence}: {one}")),
            _ => why.into_iter().fold(Objection::new(sentence), Objection::hint),
        });
    }
    let one_way = plan.one_way();
    let first = one_way.first().filter(|_| !decided.policy.allow_one_way)?;
    Some(
        Objection::new(first.to_string())
            .hint("a rollback could not restore the pods; pass --allow-one-way to continue"),
    )
}

/// Whether the workload supports persistence, and whether new pods would be admitted with the values.
fn of_next_pods(workload: &WorkloadRef, next: &NextPods) -> Option<Objection> {
    if let Some(reason) = persist::refusal(workload.kind, &next.template) {
        return Some(Objection::new(format!("{workload} cannot be persisted: {reason}")));
    }
    if let Some(unfit) = &next.unfit {
        let mut objection = unfit.clone();
        objection.hints.insert(0, "omit --persist=adopt to validate the values without persisting them".to_owned());
        return Some(objection);
    }
    let reason = next.refused.as_ref()?;
    let sentence = format!("{workload} cannot be persisted: new pods would be rejected: {reason}");
    Some(Objection::new(sentence).hint("without --persist only the running pods get the values"))
}

/// The error if an evicted pod could be recreated from an older template.
pub fn old_template(workload: &WorkloadView) -> Option<Objection> {
    let reference = &workload.reference;
    let namespace = &reference.namespace;
    let (why, next) = match reference.kind {
        WorkloadKind::StatefulSet => {
            let patch = r#"{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}"#;
            let next = format!("to give all pods the template: kubectl patch {reference} -n {namespace} -p '{patch}'");
            ("has a rolling update partition", next)
        }
        WorkloadKind::Rollout => ("is paused, or in the middle of an update", canary::look(reference)),
        WorkloadKind::Deployment | WorkloadKind::DaemonSet | WorkloadKind::ReplicaSet | WorkloadKind::Job => {
            ("is paused", format!("kubectl rollout resume {reference} -n {namespace}"))
        }
    };
    let sentence = format!("{reference} {why}: an evicted pod would be recreated from an older template");
    workload.is_paused.then(|| Objection::new(sentence).hint(next))
}

#[cfg(test)]
#[path = "before_tests.rs"]
mod tests;
