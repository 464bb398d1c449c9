//! Adaptation of a recommender's output to a workload's containers, pods, LimitRange and HPAs.
//!
//! A recommender such as KRR or a VPA does not know what a resize can apply, or what the team has ruled out. It may
//! name containers that no longer exist, and often gives only requests. Refusing all such output would leave little to
//! roll out. [`FitInputs::fit`] instead adjusts or skips the values that do not fit, and reports each adjustment.
//!
//! For example, KRR recommends a lower CPU request, and equal amounts for the memory request and limit. A Guaranteed
//! pod gets the memory values and keeps its CPU, because a CPU request below the limit would change the pod's QoS
//! class.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::in_place::{InPlace, Obstacle, exclude_above_limits};
use super::limit_range::LimitRange;
use crate::core::model::pod::{ContainerRole, PodView, QosClass};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{
    ContainerResources, ResourceKey, Resources, Setting, Slot, format_set_flags, format_values,
};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::team_settings::{Maximums, Minimums};
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::hpa::{AutoscaledValues, Hpa, exclude_autoscaled};
use crate::core::preflight::limit_range::CappedRequest;
use crate::core::record::journal::Run;
use crate::core::record::standing::lowered;
use crate::core::record::standing::timeline::Hold;

/// How to adapt a recommender's output.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecommenderOptions {
    /// Containers that keep their limit-to-request ratio, like `controlledValues: RequestsAndLimits` of a
    /// `VerticalPodAutoscaler`.
    pub proportional_limits: BTreeSet<String>,
    /// The recommender expects its requests to be capped to the namespace's `LimitRange`.
    pub caps_to_limit_range: bool,
    /// Before this time, the recommender has too little data for a cut.
    pub unsure_until: Option<Timestamp>,
}

impl RecommenderOptions {
    /// Drops the containers that the template lacks, and adds scaled limits for those in `proportional_limits`.
    pub(crate) fn adapt(&self, recommended: &ContainerResources, template: &ContainerResources) -> ContainerResources {
        let present = recommended.iter().filter_map(|(name, values)| Some((name, values, template.get(name)?)));
        let adapted = present.map(|(name, values, in_template)| {
            let limits = if self.proportional_limits.contains(name) {
                scaled_limits(values, in_template)
            } else {
                Resources::default()
            };
            (name.clone(), limits.overlaid(values))
        });
        adapted.collect()
    }
}

/// How the values reach the pods.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Delivery {
    /// By a resize that can be rolled back.
    #[default]
    Resize,
    /// By a resize with `--allow-one-way`.
    OneWayResize,
    /// By a resize, or else through new pods, as with `commit --all-values`.
    ResizeOrNewPods,
    /// Through a manifest alone, which can take any values.
    Manifest,
}

impl Delivery {
    pub(crate) const fn resize(allow_one_way: bool) -> Self {
        if allow_one_way { Self::OneWayResize } else { Self::Resize }
    }
}

/// The cluster state that a recommender's output is fitted to.
pub(crate) struct FitInputs<'a> {
    /// The source of the recommendation, for messages.
    pub origin: &'a str,
    pub workload: &'a WorkloadView,
    /// The workload's pods.
    pub pods: &'a [PodView],
    pub delivery: Delivery,
    /// Whether to fail instead of leaving out values that a resize cannot apply.
    pub strict: bool,
    /// Needed only with [`RecommenderOptions::caps_to_limit_range`].
    pub limit_range: LimitRange,
    /// The workload's HPAs, or the error from listing them.
    pub hpas: Result<Vec<Hpa>, String>,
    /// The workload's `kapr.dev/min`.
    pub min: Option<Minimums>,
    pub max: Option<Maximums>,
    /// The holds of the cuts that were denied.
    pub denied_cuts: Vec<(Slot, Hold)>,
    pub now: Timestamp,
    /// The run that these values may repeat or resume.
    pub own_run: Option<&'a Run>,
}

/// Why no valid recommendation remains after fitting.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct FitError {
    pub message: String,
    pub hint: Option<Hint>,
}

impl FitInputs<'_> {
    /// Caps the requests to the LimitRange, scales the limits with the capped requests, then drops the values that an
    /// HPA scales on or that a resize cannot apply. Describes each adjustment in `notices`, also if it fails.
    pub(crate) fn fit(
        &self,
        recommended: &ContainerResources,
        options: &RecommenderOptions,
        notices: &mut Vec<Hint>,
    ) -> Result<Recommendation, FitError> {
        let (origin, reference) = (self.origin, &self.workload.reference);
        let injected = injected(&self.workload.template, self.pods.iter());
        self.note_containers_outside_template(recommended, &injected, notices);
        let mut current = self.workload.template.clone();
        current.extend(injected);
        let mut recommended = recommended.clone();
        if let Some(min) = &self.min {
            let raised = min.raise(&mut recommended);
            if !raised.is_empty() {
                notices.push(
                    format!("{origin}: raised for {reference}, by {}: {}", min.origin, format_values(&raised)).into(),
                );
            }
        }
        if options.caps_to_limit_range {
            current = self.limit_range.with_defaults(&current);
            let (capped, changed) = self.limit_range.cap(&recommended, &current, &options.proportional_limits);
            notices.extend(self.capping_notices(&changed));
            recommended = capped;
        }
        let given = recommended;
        let mut recommended = options.adapt(&given, &current);
        if let Some(min) = &self.min {
            min.raise_limits(&mut recommended, &current);
        }
        if let Some(max) = &self.max {
            let capped = max.cap(&mut recommended, &current);
            if !capped.is_empty() {
                notices.push(
                    format!("{origin}: capped for {reference}, by {}: {}", max.origin, format_values(&capped)).into(),
                );
            }
        }
        if let Some(until) = options.unsure_until {
            self.skip_early_cuts(until, &mut recommended, &current, notices)?;
        }
        self.skip_denied_cuts(&mut recommended, &current, notices)?;
        self.skip_hpa_requests(&mut recommended, notices)?;
        self.skip_unresizable(&mut recommended, notices)?;
        notices.extend(self.derived_limits_notice(&given, &recommended, &current).map(Hint::from));
        Recommendation::new(reference.clone(), recommended)
            .map_err(|error| FitError { message: format!("{origin}: {error}"), hint: None })
    }

    fn capping_notices(&self, changed: &[CappedRequest]) -> Vec<Hint> {
        let (by_limit, by_range): (Vec<_>, Vec<_>) = changed.iter().partition(|request| request.is_at_limit);
        let range = format!("the LimitRange of namespace {}", self.workload.reference.namespace);
        let limits = format!("the limits of {}", self.workload.reference);

        let mut notices = Vec::new();
        for (bound, requests) in [(range, by_range), (limits, by_limit)] {
            let requests = requests.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            if !requests.is_empty() {
                notices.push(format!("{} adjusted to {bound}, as the VPA does: {requests}", self.origin).into());
            }
        }
        notices
    }

    fn derived_limits_notice(
        &self,
        given: &ContainerResources,
        fitted: &ContainerResources,
        current: &ContainerResources,
    ) -> Option<String> {
        let derived = fitted.settings().filter(|value| given.amount(&value.slot).is_none()).collect();
        let cuts = lowered(&derived, [current]);
        if cuts.is_empty() {
            return None;
        }

        // A resize cannot lower only the requests of such a pod.
        let is_guaranteed = self.pods.iter().any(|pod| pod.qos == QosClass::Guaranteed);
        let advice = if is_guaranteed {
            "Guaranteed pods need limits that equal their requests"
        } else {
            "They free no capacity; to keep the current limits, add --requests-only"
        };
        Some(format!(
            "kapr has derived lower limits for {}, which keep their ratio to the requests: {}. {advice}",
            self.workload.reference,
            format_values(&cuts)
        ))
    }

    fn note_containers_outside_template(
        &self,
        recommended: &ContainerResources,
        injected: &ContainerResources,
        notices: &mut Vec<Hint>,
    ) {
        let (origin, reference) = (self.origin, &self.workload.reference);
        let outside_template = recommended.keys().filter(|name| !self.workload.template.contains_key(*name));
        let (injected_names, missing): (Vec<_>, Vec<_>) =
            outside_template.cloned().partition(|name| injected.contains_key(name));
        if !missing.is_empty() {
            notices.push(
                format!("skipped from {origin}: containers not found in {reference}: {}", missing.join(", ")).into(),
            );
        }
        // The preflight of a resize has the same warning.
        if !injected_names.is_empty() && self.delivery == Delivery::Manifest {
            let values = injected_names.into_iter().map(|name| (name, Resources::default())).collect();
            notices.extend(injected_warning(self.workload, &values).map(Hint::from));
        }
    }

    /// Drops and reports the values that a resize cannot apply. Fails if nothing remains.
    fn skip_unresizable(&self, recommended: &mut ContainerResources, notices: &mut Vec<Hint>) -> Result<(), FitError> {
        let allow_one_way = match self.delivery {
            Delivery::ResizeOrNewPods if self.needs_only_new_pods(recommended) => {
                let invalid = exclude_above_limits(recommended, &self.workload.template);
                if !invalid.is_empty() {
                    let values = format_values(&invalid);
                    notices.push(
                        format!("skipped from {}: {values}, because {}", self.origin, Obstacle::RequestAboveLimit)
                            .into(),
                    );
                }
                return Ok(());
            }
            Delivery::Resize | Delivery::ResizeOrNewPods => false,
            Delivery::OneWayResize => true,
            Delivery::Manifest => return Ok(()),
        };
        let excluded =
            InPlace { pods: self.pods, pod_level: &self.workload.pod_level, allow_one_way }.exclude(recommended);
        if excluded.is_empty() {
            return Ok(());
        }
        let reference = &self.workload.reference;
        let reasons =
            excluded.iter().map(|(obstacle, values)| format!("{}, because {obstacle}", format_values(values)));
        let mut reasons = reasons.collect::<Vec<_>>().join("; ");
        if excluded.keys().any(|obstacle| obstacle.needs_new_pods()) {
            reasons += if self.delivery == Delivery::ResizeOrNewPods {
                "; they are left for the next cycle, so that the other values keep their canary"
            } else if recommended.is_empty() {
                "; `commit -f` writes such values with --all-values"
            } else {
                "; once the other values are deployed, `commit -f` writes these with --all-values"
            };
        }
        if recommended.is_empty() {
            let hint = hint!["set the values in its manifest instead, which replaces the pods"];
            let message = format!("{reference} can take none of the recommended values: {reasons}");
            return Err(FitError { message, hint: Some(hint) });
        }
        if self.strict {
            let message = format!("{reference} cannot take all recommended values: {reasons}");
            return Err(FitError { message, hint: Some(hint!["to apply the others, omit --strict"]) });
        }
        notices.push(format!("skipped from {}: values of {reference}: {reasons}", self.origin).into());
        Ok(())
    }

    /// Whether the workload lacks some of the values, and none that it lacks can get a canary.
    fn needs_only_new_pods(&self, recommended: &ContainerResources) -> bool {
        let mut resizable = recommended.clone();
        let in_place = InPlace { pods: self.pods, pod_level: &self.workload.pod_level, allow_one_way: false };
        let excluded = in_place.exclude(&mut resizable);
        excluded.keys().any(|obstacle| obstacle.needs_new_pods()) && self.workload.template.gives_all(&resizable)
    }

    /// Drops and reports the cuts of a recommender that is too new. Fails if nothing remains.
    fn skip_early_cuts(
        &self,
        until: Timestamp,
        recommended: &mut ContainerResources,
        current: &ContainerResources,
        notices: &mut Vec<Hint>,
    ) -> Result<(), FitError> {
        let on_pods = self.pods.iter().map(|pod| pod.desired_of(recommended.keys())).collect::<Vec<_>>();
        let cuts = lowered(recommended, on_pods.iter().chain([current]));
        let has_started = self.own_run.is_some_and(|run| cuts.settings().any(|cut| run.started.target.has(&cut)));
        if cuts.is_empty() || has_started || self.own_run.map_or(self.now, |run| run.at) >= until {
            return Ok(());
        }

        *recommended = recommended.settings().filter(|setting| !cuts.has(setting)).collect();
        let reference = &self.workload.reference;
        let reason = format!("{}, because its VPA has less than a day of data", format_values(&cuts));
        let hint = hint![format!("for its decreases, read the VPA again after {until:.0}")];
        if recommended.is_empty() {
            return Err(FitError { message: format!("{reference} does not get {reason}"), hint: Some(hint) });
        }
        notices.push(hint![format!("skipped from {}: values of {reference}: {reason}; ", self.origin), hint]);
        Ok(())
    }

    /// Drops and reports the cuts that are as deep as a denied one. Fails if nothing remains.
    fn skip_denied_cuts(
        &self,
        recommended: &mut ContainerResources,
        current: &ContainerResources,
        notices: &mut Vec<Hint>,
    ) -> Result<(), FitError> {
        let reference = &self.workload.reference;
        let on_pods = self.pods.iter().map(|pod| pod.desired_of(recommended.keys())).collect::<Vec<_>>();
        for (slot, hold) in &self.denied_cuts {
            let cuts = lowered(recommended, on_pods.iter().chain([current]));
            if cuts.amount(slot).is_none_or(|amount| amount > hold.amount) {
                continue;
            }
            // A limit cannot go below the request that stays.
            let is_below_request = |cut: &Setting| {
                let is_its_limit =
                    cut.slot.container == slot.container && ResourceKey::PAIRS.contains(&(slot.key, cut.slot.key));
                is_its_limit && Some(cut.amount) < current.amount(slot)
            };
            let skipped: ContainerResources =
                cuts.settings().filter(|cut| cut.slot == *slot || is_below_request(cut)).collect();
            *recommended = recommended.settings().filter(|setting| !skipped.has(setting)).collect();
            let reason = format!("{}, because {}", format_values(&skipped), hold.event(slot.key));
            let hint = hint!["to lift that: ", command("allow", reference).operand(&hold.run.revision)];
            if recommended.is_empty() {
                return Err(FitError { message: format!("{reference} does not get {reason}"), hint: Some(hint) });
            }
            notices.push(hint![format!("skipped from {}: values of {reference}: {reason}; ", self.origin), hint]);
        }
        Ok(())
    }

    /// Drops and reports the requests that an HPA scales on. Fails if nothing remains.
    fn skip_hpa_requests(&self, recommended: &mut ContainerResources, notices: &mut Vec<Hint>) -> Result<(), FitError> {
        let (origin, reference) = (self.origin, &self.workload.reference);
        if let Err(error) = &self.hpas {
            notices.push(format!("cannot check {origin} for conflicts with an HPA of {reference}: {error}").into());
        }
        let hpas = self.hpas.as_deref().unwrap_or_default();
        let Some(AutoscaledValues { values, by }) = exclude_autoscaled(hpas, recommended) else { return Ok(()) };
        let hint = hint!["to change it anyway: ", command("plan", reference).with_flags(&format_set_flags(&values))];
        let values = format_values(&values);
        if recommended.is_empty() {
            let message = format!("{by} scales {reference} on every value that {origin} recommends: {values}");
            return Err(FitError { message, hint: Some(hint) });
        }
        notices.push(hint![format!("skipped from {origin}: {values}, because {by} scales {reference} on it; "), hint]);
        Ok(())
    }
}

/// `None` unless `values` has a container that the template lacks.
pub(super) fn injected_warning(workload: &WorkloadView, values: &ContainerResources) -> Option<String> {
    let names = values.keys().filter(|name| !workload.template.contains_key(*name)).cloned().collect::<Vec<_>>();
    (!names.is_empty()).then(|| {
        format!(
            "{} is injected into the pods of {}: new pods get its values from the injector, not the template",
            names.join(", "),
            workload.reference
        )
    })
}

/// The containers of the template, and the injected ones.
pub(crate) fn with_injected<'a>(
    template: &ContainerResources,
    pods: impl Iterator<Item = &'a PodView>,
) -> ContainerResources {
    let mut containers = template.clone();
    containers.extend(injected(template, pods));
    containers
}

/// The resources of containers that are in the pods but not in the template, such as an injected mesh sidecar.
pub(crate) fn injected<'a>(
    template: &ContainerResources,
    pods: impl Iterator<Item = &'a PodView>,
) -> ContainerResources {
    let mut containers = ContainerResources::new();
    for (name, container) in pods.flat_map(|pod| pod.containers.iter()) {
        if container.role != ContainerRole::Init && !template.contains_key(&**name) {
            containers.entry(name.to_string()).or_insert(container.desired);
        }
    }
    containers
}

/// The template's limits, scaled with the requests. No limit is added, and a missing request defaults to the limit.
fn scaled_limits(recommended: &Resources, template: &Resources) -> Resources {
    let mut out = Resources::default();
    for (request, limit) in ResourceKey::PAIRS {
        // A limit of 0 means no limit.
        let old_limit = template.get(limit).filter(|limit| *limit > 0);
        let (Some(new_request), Some(old_limit)) = (recommended.get(request), old_limit) else { continue };
        let old_request = template.get(request).filter(|old| *old > 0).unwrap_or(old_limit).max(1);
        let scaled = u128::from(old_limit) * u128::from(new_request) / u128::from(old_request);
        // Saturate at 2^63-1, the largest quantity.
        let max = u64::MAX >> 1;
        out.set(limit, Some(u64::try_from(scaled).unwrap_or(max).min(max)));
    }
    out
}

#[cfg(test)]
mod tests;
