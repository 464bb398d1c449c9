//! The steps that bring the pods and the template to the same validated values.

use std::collections::BTreeSet;
use std::time::Duration;

use super::result::follow_up_of;
use super::{CurrentState, Next, NextStep, Observed};
use crate::core::base::time::elapsed;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, contains_values, format_set_flags};
use crate::core::model::suggestion::keeping::persist_subcommand;
use crate::core::model::suggestion::{Purpose, Suggestion, Verb, merge_branch};
use crate::core::model::workload::operator_owner::controlling_operator;
use crate::core::model::workload::{WorkloadKind, WorkloadView};
use crate::core::preflight::operator::operator_managed_error;
use crate::core::preflight::plan::plan;
use crate::core::record::journal::{Record, Run};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{LapseReason, Standing, Todo, lowered};
use crate::core::rollout::adopt::AdoptableValues;
use crate::core::rollout::control::lowered_by_run;
use crate::core::status::remedy::RemedyFacts;

/// The shortest times after which `status --verify` can see throttling or OOM kills, and pressure.
const WINDOW_FOR_LIMITS: Duration = Duration::from_mins(2);
const WINDOW_FOR_REQUESTS: Duration = Duration::from_mins(10);

/// Admission's recorded objection to the values that are left to keep. The last of their runs has asked about all.
pub(crate) fn admission_objection(record: &Record, standing: &Standing) -> Option<String> {
    if standing.todo != Todo::Keep {
        return None;
    }
    let last_run = *standing.validated.keys().next_back()?;
    record.summary_of(last_run)?.started.not_admitted
}

impl CurrentState<'_> {
    /// For the values that another client has given the pods. It never spreads a decrease to further pods.
    pub(super) fn validation(&self) -> Option<Next> {
        let by_hand = self.standing.unvalidated(&self.standing.pod_only.by_hand);
        if by_hand.is_empty() {
            return Some(NextStep::Undo(vec![self.undo_of(&self.left_by_superseded_runs())?]).into());
        }

        let current = self.replicas().map(|pod| pod.desired_of(by_hand.keys())).collect::<BTreeSet<_>>();
        let spreading = lowered(&by_hand, &current);
        let cuts = lowered(&by_hand, [&self.observed.workload.template]);
        let rejections = self.standing.timelines.rejections();
        let is_rejected = cuts.settings().any(|cut| rejections.iter().any(|rejection| rejection.values.has(&cut)));

        let values = by_hand.settings().filter(|value| !spreading.has(value)).collect();
        Some(match self.rollout(&values).filter(|_| !is_rejected) {
            Some(rollout) => NextStep::Validate(rollout.with_purpose(Purpose::Validate)).or(self.return_to_template()),
            None => NextStep::Undo(vec![self.return_to_template()?]).into(),
        })
    }

    /// Takes back the decreases by another client. An increase may be what keeps the pods alive.
    pub(super) fn return_to_template(&self) -> Option<Suggestion> {
        self.undo_of(&self.standing.untested_by_hand())
    }

    /// The next run takes such values back, unless it has to leave a pod to another client.
    fn left_by_superseded_runs(&self) -> ContainerResources {
        let runs = self.observed.record.summaries(self.observed.now);
        let standing = self.standing.values();
        let unvalidated = self.standing.unvalidated(&self.standing.pod_only.all);
        let left = unvalidated.settings().filter(|value| {
            let last_run = runs.iter().rfind(|run| run.started.target.has(value));
            let is_superseded = last_run.is_some_and(|run| matches!(run.outcome, RunOutcome::Superseded { .. }));
            is_superseded && standing.amount(&value.slot).is_none()
        });
        left.collect()
    }

    /// The rollout that returns the decreases among these values to the template.
    fn undo_of(&self, values: &ContainerResources) -> Option<Suggestion> {
        let template = &self.observed.workload.template;
        let cuts = lowered(values, [template]);
        let old = cuts.settings().filter_map(|cut| Some(Setting { amount: template.given(&cut.slot)?, ..cut }));
        let old = Some(old.collect::<ContainerResources>()).filter(|old| !old.is_empty())?;
        Some(self.rollout(&old)?.with_purpose(Purpose::ReturnToTemplate))
    }

    /// `None` if no step is left to give the template and the pods the values that stand.
    pub(super) fn keeping(&self, run: &Run, facts: &RemedyFacts) -> Option<Next> {
        let Observed { workload, record, .. } = self.observed;
        let step = match &self.standing.todo {
            Todo::Accept(values) => return self.acceptance(values, run, facts),
            Todo::Nothing if self.check.has_other_values() => NextStep::Resize(self.rollout(&self.standing.values())?),
            Todo::Nothing => return None,
            Todo::Keep if self.manifest_update(run).is_some() && self.lacks_only_unmerged_cuts() => return None,
            Todo::Keep | Todo::Restore if record.pending_persistence().is_some() => {
                NextStep::Deploy(self.command("persist status"))
            }
            Todo::Keep | Todo::Restore => {
                if let Some(owner) = controlling_operator(workload) {
                    let object = format!("{}.{}/{}", owner.kind.to_ascii_lowercase(), owner.group, owner.name);
                    NextStep::EditOwner(
                        Suggestion::kubectl("edit").operand(object).in_namespace(&workload.reference.namespace),
                    )
                } else {
                    let commands = self.measurement(run).into_iter().chain(self.keep_commands(run, facts));
                    self.resize_before_adoption(run).unwrap_or_else(|| NextStep::Keep(commands.collect()))
                }
            }
        };
        let check_time = step.commands().iter().any(Suggestion::measures).then(|| self.check_time(run));
        Some(Next { check_time, ..step.or(self.rollback(run)) })
    }

    /// `adopt` leaves such cuts to their pull request, so it would write nothing.
    fn lacks_only_unmerged_cuts(&self) -> bool {
        let template = &self.observed.workload.template;
        let unmerged_cuts = lowered(&self.standing.unmerged, [template]);
        contains_values(&unmerged_cuts, &self.standing.missing_from(template))
    }

    /// For cuts that had no analysis although there is a Prometheus, unless this view has just measured them.
    fn measurement(&self, run: &Run) -> Option<Suggestion> {
        let Observed { workload, reports, .. } = self.observed;
        let policy = &run.started.policy;
        let cuts = lowered_by_run(run);
        let is_unchecked = run.is_validated() && !policy.verify && !policy.analysis.is_enabled();
        let is_measured = reports.is_verified
            && self.time_until_measurable(run).is_zero()
            && cuts.settings().all(|cut| {
                cut.slot.key != ResourceKey::LimitsCpu || reports.throttled.contains_key(&cut.slot.container)
            });

        let command = follow_up_of(run, &workload.reference).filter(|_| is_unchecked && !is_measured)?;
        Some(command.with_purpose(Purpose::Measure))
    }

    fn check_time(&self, run: &Run) -> String {
        let minutes = self.time_until_measurable(run).as_secs().div_ceil(60);
        let when = if minutes == 0 { "now".to_owned() } else { format!("in {minutes}m") };
        format!("`status --verify` can detect clear harm {when}, and can confirm the values after a day")
    }

    fn time_until_measurable(&self, run: &Run) -> Duration {
        let cuts = lowered_by_run(run);
        let needed =
            if cuts.settings().all(|cut| cut.slot.key.is_limit()) { WINDOW_FOR_LIMITS } else { WINDOW_FOR_REQUESTS };
        let last_resize = self.replicas().filter_map(|pod| pod.resized_at).max().unwrap_or(run.at);
        needed.saturating_sub(elapsed(last_resize, self.observed.now))
    }

    /// A deploy has replaced the validated values. A stale manifest does that by accident.
    fn acceptance(&self, values: &ContainerResources, run: &Run, facts: &RemedyFacts) -> Option<Next> {
        let is_reverted = self.standing.last_lapse().is_some_and(|lapse| lapse.reason == LapseReason::Reverted);
        let can_keep =
            is_reverted && run.outcome() == Some(&RunOutcome::Persisted) && self.observed.workload.owner().is_none();
        let keep = self
            .keep_commands(run, facts)
            .into_iter()
            .next()
            .filter(|keep| can_keep && matches!(keep.verb, Verb::Adopt | Verb::Commit) && !keep.reads_git());
        Some(NextStep::Validate(self.rollout(values)?).or(keep))
    }

    /// `adopt` resizes only the pods that are newer than the run, and gives them only that run's values.
    fn resize_before_adoption(&self, run: &Run) -> Option<NextStep> {
        let workload = self.observed.workload;
        let lacks_earlier_values = run.is_validated() && !contains_values(&run.started.target, &self.standing.lacking);
        let is_blocked = workload.reference.kind.rolls_out_template()
            && !self.standing.lacking.is_empty()
            && !self.pods_allow_adoption();
        if !lacks_earlier_values && !is_blocked {
            return None;
        }

        let policy = &run.started.policy;
        let prometheus = policy.analysis.prometheus.as_url_flag().unwrap_or_default();
        let checks = if policy.verify { format!(" --verify{prometheus}") } else { String::new() };
        let rollout = self.rollout(&self.standing.values())?.with_flags(&checks);
        Some(NextStep::Resize(if lacks_earlier_values {
            rollout
        } else if run.started.is_from_git() && run.is_validated() {
            self.command("rollout").reading_git()
        } else if workload.managed_by.is_none() && self.can_write_template() {
            rollout.adopting()
        } else {
            rollout
        }))
    }

    fn keep_commands(&self, run: &Run, facts: &RemedyFacts) -> Vec<Suggestion> {
        let WorkloadView { reference, managed_by, .. } = self.observed.workload;
        if run.started.is_from_git() && run.is_validated() {
            return vec![merge_branch(&reference.namespace)];
        }
        if !reference.kind.rolls_out_template() {
            return vec![self.command(persist_subcommand(reference, *managed_by))];
        }
        if managed_by.is_some() {
            return vec![self.command("commit"), self.command("adopt")];
        }

        let can_adopt = facts.adoption_refusal.is_none() && self.can_write_template() && self.pods_allow_adoption();
        vec![self.command(if can_adopt { "adopt" } else { "export" })]
    }

    /// `adopt` does not take over a pause that someone else has begun.
    fn can_write_template(&self) -> bool {
        let workload = self.observed.workload;
        !(workload.is_paused && workload.reference.kind == WorkloadKind::Deployment)
    }

    fn pods_allow_adoption(&self) -> bool {
        let Observed { workload, record, server_minor, .. } = self.observed;
        let adoptable = AdoptableValues::of(record, &self.named_standing(), workload, self.replicas());
        adoptable
            .is_ok_and(|values| values.count_pods_to_resize(record, workload, self.replicas(), server_minor).is_ok())
    }

    /// What stands for a suggested `adopt`, which names the workload and so takes up reverted values again.
    fn named_standing(&self) -> Standing {
        self.standing.clone().revived(self.observed.record)
    }

    /// What a suggested `adopt` would write.
    pub(crate) fn values_to_adopt(&self) -> ContainerResources {
        let mut values = self.named_standing().values();
        values.retain(|name, _| self.observed.workload.template.contains_key(name));
        values
    }

    /// `None` if it would be refused.
    fn rollout(&self, values: &ContainerResources) -> Option<Suggestion> {
        let Observed { workload, record, server_minor, .. } = self.observed;
        let plan = plan(workload, self.replicas(), values, &Policy::default(), server_minor);
        let is_allowed = workload.reference.kind.is_resizable()
            && operator_managed_error(workload).is_none()
            && !record.denies(values);
        let works = !values.is_empty() && is_allowed && plan.eligible().next().is_some();

        let consent = if plan.irreversible_changes().is_empty() { "" } else { " --allow-one-way" };
        works.then(|| self.command("rollout").with_flags(&format_set_flags(values)).with_flags(consent))
    }
}
