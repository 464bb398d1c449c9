//! The offer of `--verify` at the prompt for several workloads.

use super::survey::Surveyed;
use super::{Options, planned_duration, total_duration};
use crate::cli::ui::confirm::can_prompt;
use crate::core::rollout::fleet::FleetMember;
use crate::render::fleet::concurrency_text;
use crate::render::prompt::Prompt;
use crate::workflows::pipeline::verify_offer::{VerifyOffer, unused_prometheus};

/// Offers `v` if a workload lowers a value without an analysis, and its cluster has a Prometheus.
pub(super) async fn add_to(prompt: Prompt, workloads: &[Surveyed<'_>], options: Options<'_>) -> Prompt {
    let unchecked = workloads.iter().filter(|surveyed| surveyed.is_pending() && surveyed.verify_offer.is_some());
    let Some(first) = unchecked.clone().next().filter(|_| can_prompt() && !options.has_added_verify) else {
        return prompt;
    };
    let Some(spec) = first.target.spec() else { return prompt };
    if unused_prometheus(first.target.session, spec).await.is_none() {
        return prompt;
    }

    let verifying = options.verifying();
    let offers = unchecked.filter_map(|surveyed| surveyed.verify_offer.as_ref()).collect::<Vec<_>>();
    let offer = VerifyOffer {
        lowered: offers.iter().flat_map(|offer| &offer.lowered).copied().collect(),
        adds_trial: offers.iter().any(|offer| offer.adds_trial),
        plain_duration: planned_duration(workloads, options),
        verified_duration: total_duration(workloads, verifying, |surveyed| {
            surveyed.verify_offer.as_ref().map_or(surveyed.member.min_duration, |offer| offer.verified_duration)
        }),
    };
    offer.add_to(prompt, &format!("{}; ", concurrency_text(&verifying.start_event(workloads))))
}

/// The plan at whose prompt the user has chosen `--verify`.
pub(super) struct Agreement(Vec<Agreed>);

struct Agreed {
    member: FleetMember,
    expects_analysis: bool,
}

impl Agreement {
    pub(super) fn of(workloads: &[Surveyed<'_>]) -> Self {
        let pending = workloads.iter().filter(|surveyed| surveyed.is_pending());
        let agreed = pending.map(|surveyed| Agreed {
            member: surveyed.member.clone(),
            expects_analysis: surveyed.verify_offer.is_some(),
        });
        Self(agreed.collect())
    }

    /// Whether the new survey is what was offered. If so, a raise since the prompt does not count as confirmed.
    pub(super) fn extend_to(&self, workloads: &mut [Surveyed<'_>]) -> bool {
        let pending = workloads.iter_mut().filter(|surveyed| surveyed.is_pending()).collect::<Vec<_>>();
        let agreed = pending.iter().map(|surveyed| self.0.iter().find(|agreed| agreed.covers(&surveyed.member)));
        let Some(agreed) = agreed.collect::<Option<Vec<_>>>().filter(|agreed| agreed.len() == self.0.len()) else {
            return false;
        };

        for (surveyed, agreed) in pending.into_iter().zip(agreed) {
            surveyed.member.confirmed.clone_from(&agreed.member.confirmed);
        }
        true
    }
}

impl Agreed {
    fn covers(&self, verified: &FleetMember) -> bool {
        let seen = &self.member;
        let is_same = seen.workload == verified.workload && seen.context == verified.context;
        is_same
            && (verified.prometheus.is_some() || !self.expects_analysis)
            && verified.notes.iter().all(|note| seen.notes.contains(note))
            && verified.shared_shortages.iter().all(|shortage| seen.shared_shortages.contains(shortage))
    }
}
