//! Serialization of a run's policy.
//!
//! Different versions of kapr may read the same record. Older versions reject unknown fields inside `policy`, but
//! ignore unknown fields beside it. A new setting that is safe to ignore is therefore stored beside `policy`.
//!
//! # Optional fields of a record
//!
//! A record that an older version has written may lack these fields:
//!
//! | field | since version | without it |
//! |---|---|---|
//! | `job` | | no Job has started the run |
//! | `keepsValidation` | | an aborted or superseded adoption counts as unvalidated |
//! | `oomKilled`, `oomContainers` | | an OOM kill is read from its message |
//! | `allowedRuns` | 0.5.0 | withdrawn values need `allow` again |
//! | `chosen` | | a run analyzes every step, and treats its evaluators as explicit |
//! | `causeUnknown` | | an inconclusive analysis counts as one that saw no harm |
//! | `templateRevisions`, `timelines`, `allowedAmounts` | 0.6.0 | a value's past ends with the ten retained runs |
//! | `restarting` | | no container counts as restarting before the run |
//! | `notAdmitted` | | the values of a run count as admitted |
//! | `symptoms` of an acceptance | 0.7.0 | every kind of symptom is accepted |
//! | `isDatedRelease`, `hasOnlyReleases`, `firstReleased`, `allowedReleases` | 0.7.0 | a deploy that lowers a value does not count as a decrease |
//! | `rescue` | | an OOM kill rolls an increase back |
//! | `task` | | the run counts as a rollout, and not as a mere adoption or the undo of another change |
//! | `limitsFitUsage`, `fitsUsage` | | a refused memory limit is not called possibly safe |
//! | `unwellPods`, `wasUnwell`, `hasUnwellPods` | | an unready pod is skipped, or fails the increase |
//! | `metricSet` | | the metrics have cAdvisor's names |
//! | `needsSignature` | | `resume` does not ask for `--prometheus-sigv4` |
//! | `overruled` | | a reviewer's value may be lowered again |
//! | `requestsOnly` | 0.10.0 | `-f` selects a run only if it has the limits of the file too |
//! | `resizedByHand` | 0.10.0 | every validated decrease counts as compared with the template |
//! | `toRun` | 0.10.0 | an undo takes back only the amounts of its target |
//! | `confirmed` | 0.11.0 | a grown heap, a new OOM kill and a pod that was raised by hand only get a warning |
//! | `replacedQueries` | 0.11.0 | the run has had only the queries of its policy |
//! | `contestedNodes` | 0.11.0 | a resize that stays Deferred denies the values |
//! | `hasDefaultPause`, and `effect` of a pod | 0.11.0 | every step pauses |
//! | `crashLooping` of a run, and of a pod | 0.11.0, 0.12.0 | a pod that was ready fails a raise if a new process fails |
//! | `mayCauseKills` | 0.12.0 | after an OOM kill at the new limit, all pods get the raise |
//! | `message` of the cause `NotSent` | 0.12.0 | the error is not known |
//! | `throttling` of a step | 0.12.0 | its pause has found nothing |
//! | `pausesOnce` | 0.12.0 | the default pause follows every step that lowers a value |
//! | `judgement` | 0.13.0 | known harm that appears during the run only gets a warning |
//! | `guardsCpuLimit` | 0.13.0 | the run does not ask the metrics API about its CPU limit |
//! | `isTrialOptional` | 0.13.0 | a trial pod that cannot be started ends the run |
//!
//! Two values have a special meaning. A run number of 0 in a hold means that a deploy made the decrease, and not a run.
//! An origin that starts with `git HEAD ` means that the run took its values from a branch.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::analysis::policy::{Chosen, ExplicitDefaults};
use crate::core::analysis::series::metric_names::MetricSet;
use crate::core::analysis::source::LabelNames;
use crate::core::analysis::source::secrets::REDACTED;
use crate::core::analysis::source::sigv4::SigV4;
use crate::core::record::run::pause::Pause;
use crate::core::record::run::policy::{Policy, is_default};
use crate::core::record::startup::StartupMode;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent stored fields")]
struct Settings {
    policy: Policy,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    header_files: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "LabelNames::is_default")]
    label_names: LabelNames,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    metric_set: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    allow_unhealthy: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    verify: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_default_pause: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pauses_once: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    guards_cpu_limit: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_trial_optional: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    requests_only: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    verify_startup: Option<StartupMode>,
    /// The run got its Prometheus token from a command, which is never stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    needs_token_command: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    needs_signature: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    explicit: ExplicitDefaults,
    #[serde(default, skip_serializing_if = "is_default")]
    chosen: Chosen,
}

pub(crate) fn serialize<S: Serializer>(policy: &Policy, serializer: S) -> Result<S::Ok, S::Error> {
    // Redact here, so that no caller can record a secret.
    let mut policy = policy.for_record();
    let prometheus = &mut policy.analysis.prometheus;
    let header_files = std::mem::take(&mut prometheus.header_files);
    let label_names = std::mem::take(&mut prometheus.label_names);
    let metric_set = (!prometheus.metric_set.is_default()).then(|| prometheus.metric_set.name().to_owned());
    let needs_token_command = prometheus.token_command.is_some();
    let needs_signature = prometheus.sigv4.is_some();
    let allow_unhealthy = std::mem::take(&mut policy.allow_unhealthy);
    let verify = std::mem::take(&mut policy.verify);
    let requests_only = std::mem::take(&mut policy.requests_only);
    let verify_startup = policy.verify_startup.take();
    let explicit = std::mem::take(&mut policy.analysis.explicit);
    let chosen = std::mem::take(&mut policy.analysis.chosen);
    let (pauses_once, guards_cpu_limit) = (policy.pauses_once, policy.guards_cpu_limit);
    let is_trial_optional = policy.is_trial_optional;
    let has_default_pause = policy.pause == Pause::Default;
    Settings {
        policy,
        header_files,
        label_names,
        metric_set,
        allow_unhealthy,
        verify,
        has_default_pause,
        pauses_once,
        guards_cpu_limit,
        is_trial_optional,
        requests_only,
        verify_startup,
        needs_token_command,
        needs_signature,
        explicit,
        chosen,
    }
    .serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Policy, D::Error> {
    let Settings {
        mut policy,
        header_files,
        label_names,
        metric_set,
        allow_unhealthy,
        verify,
        has_default_pause,
        pauses_once,
        guards_cpu_limit,
        is_trial_optional,
        requests_only,
        verify_startup,
        needs_token_command,
        needs_signature,
        explicit,
        chosen,
    } = Settings::deserialize(deserializer)?;
    policy.allow_unhealthy |= allow_unhealthy;
    policy.requests_only = requests_only;
    (policy.pauses_once, policy.guards_cpu_limit) = (pauses_once, guards_cpu_limit);
    policy.is_trial_optional = is_trial_optional;
    if has_default_pause {
        policy.pause = Pause::Default;
    }
    policy.analysis.explicit = explicit;
    policy.analysis.chosen = chosen;
    (policy.verify, policy.verify_startup) = (verify, verify_startup);
    policy.analysis.prometheus.token_command = needs_token_command.then(|| REDACTED.to_owned());
    policy.analysis.prometheus.sigv4 = needs_signature.then_some(SigV4::NotStored);
    policy.analysis.prometheus.header_files.extend(header_files);
    policy.analysis.prometheus.metric_set = metric_set.as_deref().and_then(MetricSet::named).unwrap_or_default();
    if !label_names.is_default() {
        policy.analysis.prometheus.label_names = label_names;
    }
    Ok(policy)
}
