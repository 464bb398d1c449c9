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
use super::objection::Objection;
use super::oom_denials;
use super::past::{Found, Risk};
use super::persist::{self, Persist, Template, owner};
use super::plan::Plan;
use super::policy::Policy;
use super::preemption::{self, Preemption, lasting_shortages};
use super::recommendation::Recommendation;
use super::refusal::Refusal;
use super::resources::ContainerResources;
use super::revision::Revision;
use super::rollout::observation::{Budget, ResizeAnswer};
use super::room::{NodeRoom, QuotaRoom, Shortage, full_after, over_quota, way_back};
use super::runtime;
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
    /// Reading the PDBs of a pod that would restart. `message` is the API server's.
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
        self.has_work(decided) && !self.is_resumed(decided)
    }

    /// Whether a run of this revision is active. It passed preflight when it started.
    pub fn is_resumed(&self, decided: &Decided) -> bool {
        matches!(self.admission(decided), Admission::Continue(_))
    }

    /// Whether to check that the template can be adopted. If an interrupted run has paused the workload, the new run releases it.
    pub fn needs_adopt_check(&self, decided: &Decided) -> bool {
        decided.policy.persist == Persist::Adopt && self.record.active().is_none_or(|run| run.adoption.is_none())
    }

    /// A pod that the resize would restart, which requires its PodDisruptionBudget to allow that.
    pub fn restarting_pod(&self) -> Option<Box<str>> {
        self.plan.eligible().find(|(_, eligible)| !eligible.restarts.is_empty()).map(|(pod, _)| pod.name.clone())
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
            Admission::Continue(run) => {
                if decided.policy.verify_startup.is_some() && run.startup.is_none() && !run.is_rolling_back() {
                    all.push(Objection::StartupCheckNotRecorded { workload: reference.clone(), run: run.started.run });
                }
            }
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
            all.extend(self.refused().next().map(|(dry_run, reason)| Objection::DryRunRejected {
                workload: reference.clone(),
                target: decided.recommendation.containers().clone(),
                pod: dry_run.pod.clone(),
                reason: Box::new(reason),
            }));
            all.extend(self.lacks.iter().cloned().map(Box::new).map(Objection::MissingPermissions));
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
            Some(Objection::HistoryRisk {
                workload: self.workload.reference.clone(),
                container: found.container.clone(),
                finding: found.sentences().into_iter().next()?.1,
                exceeds_memory_limit: found.risk() == Risk::Memory,
            })
        })
    }

    /// `adopt` changes the template of all pods, so the last step must include them all.
    fn of_last_step(&self, decided: &Decided) -> Option<Objection> {
        let eligible = self.plan.eligible().count();
        let selected = decided.policy.steps.shares().last().map_or(eligible, |share| share.of(eligible));
        let is_incomplete = decided.policy.persist == Persist::Adopt && selected < eligible;
        is_incomplete.then_some(Objection::LastStepIncomplete { selected, eligible })
    }

    /// Conflicts with operators, Argo Rollouts, runtimes and usage history. A resumed run is not checked again.
    pub fn of_neighbours(&self, decided: &Decided) -> Vec<Objection> {
        let begins = !self.is_resumed(decided);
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
        let quota = over_quota(&self.plan.changes(), &self.quotas).into_iter().next().map(Box::new);
        let quota = quota.map(|shortage| Objection::QuotaExceeded { workload: reference.clone(), shortage });
        let preemption = self.preemption().filter(|_| !decided.policy.allow_preemption);
        let preemption = preemption.map(|victims| Objection::WouldPreempt { workload: reference.clone(), victims });
        [quota, preemption, self.of_evictions(decided)].into_iter().flatten().collect()
    }

    /// The pods that the scheduler would preempt, if any.
    fn preemption(&self) -> Option<Preemption> {
        let judged = self.ends_others().then(|| preemption::judge(&self.plan.changes(), &self.nodes));
        judged.filter(|victims| *victims != Preemption::Nobody)
    }

    /// Whether the scheduler preempts pods for a resize.
    const fn ends_others(&self) -> bool {
        self.server_minor >= preemption::SINCE
    }

    /// Warnings about the run's consequences.
    pub fn notes(&self, decided: &Decided) -> Vec<String> {
        let preemption = self.preemption().filter(|_| decided.policy.allow_preemption);
        let preemption = preemption.and_then(|victims| victims.told(&self.workload.reference));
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
        if !decided.policy.evicts() {
            None
        } else if reference.kind == WorkloadKind::DaemonSet {
            Some(Objection::EvictsDaemonSetPod(reference.clone()))
        } else if reference.kind == WorkloadKind::Job {
            Some(Objection::EvictsJobPod(reference.clone()))
        } else if self.workload.new_pods_have(decided.recommendation.containers()) {
            None
        } else {
            old_template(&self.workload).or_else(|| Some(Objection::TemplateLacksValues(reference.clone())))
        }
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
    let denial = Box::new(Denial { target: target.clone(), ..denial.clone() });
    Objection::Denied { workload: workload.clone(), revision: revision.clone(), denial }
}

/// A plan that has no eligible pod or cannot be rolled back.
fn of_plan(plan: &Plan, decided: &Decided) -> Option<Objection> {
    if plan.eligible().next().is_none() {
        let mut reasons = BTreeMap::new();
        for (pod, reason) in plan.refused() {
            reasons.entry(reason.to_string()).or_insert_with(|| (pod.name.clone(), 0, reason.clone())).1 += 1;
        }
        let workload = decided.recommendation.workload.clone();
        return Some(Objection::NoEligiblePods { workload, reasons: reasons.into_values().collect() });
    }
    plan.one_way().pop_first().filter(|_| !decided.policy.allow_one_way).cloned().map(Objection::Irreversible)
}

/// Whether the workload supports persistence, and whether new pods would be admitted with the values.
fn of_next_pods(workload: &WorkloadRef, next: &NextPods) -> Option<Objection> {
    if let Some(reason) = persist::refusal(workload.kind, &next.template) {
        return Some(Objection::NotPersistable { workload: workload.clone(), reason });
    }
    if let Some(unfit) = &next.unfit {
        return Some(Objection::NotAdoptable(Box::new(unfit.clone())));
    }
    Some(Objection::NewPodsRejected { workload: workload.clone(), message: next.refused.clone()? })
}

/// The error if an evicted pod could be recreated from an older template.
pub fn old_template(workload: &WorkloadView) -> Option<Objection> {
    workload.is_paused.then(|| Objection::TemplateNotRolledOut(workload.reference.clone()))
}

/// The error if the budget can never allow the pod's restart.
pub fn restart_blocked(pod: Box<str>, budget: &Budget) -> Option<Objection> {
    budget.hopeless().map(|reason| Objection::RestartBlocked { pod, reason })
}

/// Whether persisting through admission policies with these settings needs permissions on `resource`.
pub fn persistence_uses(policy: &Policy, kind: WorkloadKind, resource: &str, is_namespaced: bool) -> bool {
    match resource {
        "pods" => policy.persist == Persist::Pods,
        _ if resource.starts_with("validating") => policy.persist_warn,
        _ => !is_namespaced || resource.strip_suffix('s') == Some(kind.singular()),
    }
}

#[cfg(test)]
#[path = "before_tests.rs"]
mod tests;
