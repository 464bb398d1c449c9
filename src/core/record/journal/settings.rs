//! Serialization of a run's policy. Older versions reject unknown fields inside `policy` but ignore its unknown
//! siblings, so new settings that are safe to ignore are stored as siblings.
//!
//! # Optional fields of a record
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
//! | `symptoms` of an acceptance | 0.7.0 | every kind is accepted |
//! | `isDatedRelease`, `hasOnlyReleases`, `firstReleased`, `allowedReleases` | 0.7.0 | a release makes no cut |
//! | `rescue` | | an OOM kill rolls a raise back |
//! | `task` | | the run counts as a rollout, and not as a mere adoption or the undo of another change |
//! | `limitsFitUsage`, `fitsUsage` | | a refused memory limit is not called possibly safe |
//! | `unwellPods`, `wasUnwell`, `hasUnwellPods` | | an unready pod is skipped, or fails the raise |
//! | `metricSet` | | the metrics have cAdvisor's names |
//! | `needsSignature` | | `resume` does not ask for `--prometheus-sigv4` |
//! | `overruled` | | a reviewer's value may be lowered again |
//!
//! A hold after the cut of a release has the run number 0. The origin of a run from a branch starts with `git HEAD `.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::core::analysis::metric_names::MetricSet;
use crate::core::analysis::policy::{Chosen, ExplicitDefaults};
use crate::core::analysis::secrets::REDACTED;
use crate::core::analysis::sigv4::SigV4;
use crate::core::analysis::source::LabelNames;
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
    let verify_startup = policy.verify_startup.take();
    let explicit = std::mem::take(&mut policy.analysis.explicit);
    let chosen = std::mem::take(&mut policy.analysis.chosen);
    Settings {
        policy,
        header_files,
        label_names,
        metric_set,
        allow_unhealthy,
        verify,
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
        verify_startup,
        needs_token_command,
        needs_signature,
        explicit,
        chosen,
    } = Settings::deserialize(deserializer)?;
    policy.allow_unhealthy |= allow_unhealthy;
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
